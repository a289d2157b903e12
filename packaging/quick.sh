#!/bin/bash
# Lint beside the tests of `make test` that need no VM. Hypothesis makes few examples,
# the same ones each time (tests/conftest.py).
set -uo pipefail
cd "$(dirname "$0")/.."
marks="not ipvs and not integration and not long"
# Whole files that need more say so in their pytestmark: they would be imported in vain.
mapfile -t files < <(
    grep -rLzP --include='test_*.py' '\npytestmark = (.+\n)*?.*mark\.(root|ipvs|long)\b' tests | sort
)
log=$(mktemp)
trap 'rm -f "$log"' EXIT
packaging/lint.sh >"$log" 2>&1 &
lint=$!
LVSKEEPER_SCHEDULES=50 .venv/bin/python -m pytest -p no:cacheprovider --hypothesis-profile=quick \
    -m "$marks" --lanes 3 -q "${files[@]}"
tests=$?
wait $lint
lint=$?
cat "$log"
[ $tests = 0 ] && [ $lint = 0 ]
