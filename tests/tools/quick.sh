#!/bin/bash
# Lint beside the tests of `make test` that only compute, except the slowest files. Hypothesis makes
# few examples, the same ones each time (tests/conftest.py).
set -uo pipefail
cd "$(dirname "$0")/../.."
marks="not steady_clock and not ipvs and not integration and not long and not package"
# Each takes three seconds or more
slowest=(
    tests/cli/test_{main,streams}.py tests/config/builder/test_compat_keeps.py
    tests/config/{keywords/test_every_keyword,reference/test_schema,test_convert}.py
    tests/core/{access/test_spec,health/test_slow_start}.py
    tests/daemon/compile/test_{equal_servers,load}.py tests/lab/test_flood.py
    tests/probes/test_http_oracle.py tests/sim/test_{farm,silent_links}.py
    tests/config/test_names.py tests/docs/test_readme.py
)
# Whole files that need more say so in their pytestmark: they would be imported in vain.
mapfile -t files < <(
    grep -rLzP --include='test_*.py' '\npytestmark = (.+\n)*?.*mark\.(root|ipvs|integration|long|package)\b' tests |
        grep -vxFf <(printf '%s\n' "${slowest[@]}") | sort
)
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT

# half 0|1: every second file. A process for each file, as in `make test`, would take a third longer.
half() {
    # shellcheck disable=SC2046 # one word a file
    LVSKEEPER_SCHEDULES=50 .venv/bin/python -m pytest -p no:cacheprovider --hypothesis-profile=quick \
        -m "$marks" -q $(printf '%s\n' "${files[@]}" | awk "NR % 2 == $1")
}

set -m # otherwise a job in the background ignores SIGINT, and so do the programs that tests interrupt
tests/tools/lint.sh </dev/null >"$work/lint" 2>&1 &
lint=$!
half 1 </dev/null >"$work/tests" 2>&1 &
other=$!
set +m
trap 'kill -INT -- -$lint -$other 2>/dev/null; exit 130' INT TERM
status=0
half 0 || status=1
wait $other || status=1
wait $lint || status=1
cat "$work/tests" "$work/lint"
[ $status = 0 ] || echo "make quick has failed: above are the two halves of the tests, and lint" >&2
exit $status
