#!/bin/bash
# Under sudo, root writes caches into the user's checkout. This gives them to that user.
cd "$(dirname "$0")/../.."
if [ "$(stat -c %u .)" = "${SUDO_UID:-}" ]; then
    find . -xdev -uid 0 -execdir chown --no-dereference "$SUDO_UID:$SUDO_GID" {} +
fi
