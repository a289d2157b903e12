#!/bin/bash
# Runs the layers of a target at once, and reports each. Markers name the target of a test.
#   test.sh              lint, the host's steady tests, and the README's claims in a VM
#   test.sh claims       only that VM
#   test.sh integration  the host's other tests, and all others that need ip_vs in two VMs
#   test.sh kernels      for a night: all tests that need ip_vs on the oldest
#                        and on the newest kernel, one after the other, with two processors and the real clock
# A layer or a test that cannot run is reported with its reason. With CI=true that is a failure,
# unless a test lacks something that no package brings.
set -uo pipefail
cd "$(dirname "$0")/../.."
target=${1:-test}
# The VM reads the tests that pytest has compiled on the host; it would take long to do that again
unset PYTHONDONTWRITEBYTECODE
export PATH=$PATH:/usr/local/sbin:/usr/sbin:/sbin
# The same variables as in quick.sh, so that a test which they disturb fails here too
export LVSKEEPER_SCHEDULES=${LVSKEEPER_SCHEDULES:-300}
python=.venv/bin/python
options=(-p no:cacheprovider --durations 20 --durations-min 5)
pytest=("$python" -m lvskeeper.lab.warm_server pytest "${options[@]}")
host_lanes=6
# What no package brings: features of the kernel or the processor, a newer version, the public files
excused=tests/tools/excused_skips.txt
# The VMs get the files in turn. These take four fifths of the time, so they come first, in even pairs.
slowest=(
    tests/lab/demo/test_own_kernel.py
    tests/chaos/test_trials.py tests/e2e/fullnat/test_ebpf_networks.py
    tests/e2e/pair/test_{example_pair,state_sync}.py tests/e2e/fullnat/test_under_requests.py
    tests/versus_keepalived/snmp/test_snmp.py tests/kernel/ipvs/test_client_kernel.py
    tests/e2e/{processes/test_refused_starts,defence/test_syn_rate,processes/test_systemd_units}.py
    tests/e2e/{fullnat/test_fast_path,pair/test_joined_pair,defence/test_firewalls}.py
    tests/e2e/{processes/test_no_fork,observe/test_secrets,defence/test_access}.py
)
vm_limit=7200 # seconds, also on a machine that has other work
work=$(mktemp -d)

clean_up() {
    rm -rf "$work"
    tests/tools/restore-owner.sh
}

trap clean_up EXIT
trap 'trap "" INT TERM; for job in $(jobs -p); do kill -INT -- -"$job" 2>/dev/null; done; wait; exit 130' INT TERM
layers=()

# start NAME PLACE COMMAND...: runs a layer in the background, and shows its output when it has ended
start() {
    local name=$1 place=$2
    shift 2
    layers+=("$name")
    echo "== $name begins, on $place"
    # Otherwise a job in the background ignores SIGINT, and so do the programs that tests interrupt
    set -m
    (
        local began=$SECONDS word=ok
        "$@" </dev/null >"$work/$name.log" 2>&1 || word="FAILED ($?)"
        printf '%-7s %-10s %4d s  %s, on %s\n' "$name" "$word" $((SECONDS - began)) \
            "$(tail -n 1 "$work/$name.log" | sed 's/^=* //; s/ in [0-9.]*s.*//')" "$place" >"$work/$name.end"
        flock "$work" sh -c 'printf "\n== %s\n" "$0"; cat "$1"' "$name" "$work/$name.log"
    ) &
    set +m
}

skip() {
    layers+=("$1")
    : >"$work/$1.log"
    printf '%-7s %-10s         %s\n' "$1" skipped "${2//$'\n'/; }" >"$work/$1.end"
}

# Waits for all layers, and shows how far they are each minute
finish() {
    local name progress shown=$SECONDS
    while [ -n "$(jobs -rp)" ]; do
        sleep 1 &
        wait $!
        [ $((SECONDS - shown)) -ge 60 ] || continue
        shown=$SECONDS progress=""
        for name in "${layers[@]}"; do
            [ -e "$work/$name.end" ] && continue
            progress+=", $name $(grep -oP '\[ *\K\d+%(?=\])' "$work/$name.log" | tail -n 1)"
        done
        echo "== after $((SECONDS / 60)) min$progress"
    done
}

# ipvs_files MARKS WORD: the files with such tests, among those with mark.WORD.
# To import the others would take a minute in emulation.
# It also fills the caches of pytest and Hypothesis for the VM.
ipvs_files() {
    # shellcheck disable=SC2046 # one word a file
    "${pytest[@]}" --collect-only -q -m "$1" \
        $(grep -rl --include='test_*.py' "mark\.$2" tests | sort) >"$work/collected" ||
        { cat "$work/collected" >&2 && exit 1; }
    grep :: "$work/collected" | cut -d: -f1 >"$work/files"
    mapfile -t files < <(printf '%s\n' "${slowest[@]}" | grep -Fxf "$work/files" | awk '!seen[$0]++' - "$work/files")
}

# in_lab LAB-OPTION... -- PYTEST-ARGUMENT...
in_lab() {
    local lab=()
    while [ "$1" != -- ]; do
        lab+=("$1")
        shift
    done
    "$python" -m lvskeeper.lab run "${lab[@]}" --timeout $vm_limit -- \
        "${pytest[@]}" -o timeout=300 "${@:2}"
}

no_root() { PYTHONPATH=tests "$python" -m support.harness.privileges; }

# host_layer MARKS OPTION...
host_layer() {
    start host "this machine" "${pytest[@]}" -q --lanes $host_lanes -m "$1 and not ipvs and not long and not package" \
        "${@:2}"
}

# vm_layers MACHINES MARKS WORD PURPOSE...: always in VMs, also if the running kernel has ip_vs
vm_layers() {
    local machines=$1 marks="$2 and ipvs and not long and not package" where number index share
    local ask=("$python" -m lvskeeper.lab where --kernel "${LVSKEEPER_KERNEL:-usual}")
    if ! where=$("${ask[@]}" 2>&1); then
        start ipvs "no kernel" "${ask[@]}" # it fails, with the reason
        return
    fi
    ipvs_files "$marks" "$3"
    if ! command -v dpkg-query >/dev/null; then
        # No root image can be made, so the VM's clock is real and nothing runs beside it
        finish
        start ipvs "$where" in_lab --kernel "${LVSKEEPER_KERNEL:-usual}" -- --lanes 1 -m "$marks" "${files[@]}"
        return
    fi
    PYTHONPATH=tests "$python" -m tools.root_image "$work/root.img" "${@:4}"
    for ((number = 0; number < machines && number < ${#files[@]}; number++)); do
        share=()
        for ((index = number; index < ${#files[@]}; index += machines)); do
            # For the name of a file, pytest would list its whole folder again
            mapfile -t -O ${#share[@]} share < <(grep -oP "^${files[index]}::\w+" "$work/collected" | awk '!seen[$0]++')
        done
        start "ipvs$((number + 1))" "$where" in_lab --root-image "$work/root.img" -- \
            --lanes 1 -m "$marks" "${share[@]}"
    done
}

claims_layer() {
    # The VM cannot share its work between processors, so it would end last
    renice -n -10 $$ >/dev/null 2>&1
    vm_layers 1 "not integration" claim all test
}

judge_mission() {
    export LVSKEEPER_KERNEL=$1 PYTHONPATH=tests
    "$python" -m mission && "$python" -m mission --cookies
}

long_layers() {
    local kernel=() where newest
    packaging/kernel.sh 2>&1 | tee "$work/kernel"
    pytest+=(--hypothesis-profile=night)
    ipvs_files ipvs ipvs
    if [[ $("$python" -m lvskeeper.lab where 2>&1) != "this kernel"* ]] || [ -n "$(no_root)" ]; then
        kernel=(--kernel "${LVSKEEPER_KERNEL:-oldest}")
    fi
    if where=$("$python" -m lvskeeper.lab where "${kernel[@]}" 2>&1); then
        start ipvs "$where" in_lab "${kernel[@]}" -- -m ipvs "${files[@]}"
        finish
        start mission "$where" judge_mission "${LVSKEEPER_KERNEL:-oldest}"
    else
        skip ipvs "$where"
    fi
    finish
    if ! newest=$("$python" -m lvskeeper.lab where --kernel newest 2>&1); then
        skip newest "$newest"
    elif [ "$newest" = "$where" ]; then
        skip newest "no newer kernel than that of layer ipvs; $(tail -n 1 "$work/kernel")"
    else
        start newest "$newest" in_lab --kernel newest -- -m ipvs "${files[@]}"
        finish
        start mission2 "$newest" judge_mission newest
    fi
}

case $target in
    test)
        start lint "this machine" tests/tools/lint.sh
        export LVSKEEPER_KERNEL=${LVSKEEPER_KERNEL:-usual} # so that no test loads ip_vs here
        host_layer "not integration"
        claims_layer
        rest='`make integration` and `make release`'
        ;;
    claims)
        export LVSKEEPER_KERNEL=${LVSKEEPER_KERNEL:-usual}
        claims_layer
        rest='the other layers of `make test`, `make integration` and `make release`'
        ;;
    integration)
        host_layer integration --repeat-after-stall
        no_root=$(no_root)
        [ -z "$no_root" ] || skip root "$no_root: its tests are among the skipped ones of layer host"
        vm_layers 2 integration ipvs
        rest='`make test` and `make release`'
        ;;
    kernels)
        long_layers
        rest='the tests that need no ip_vs'
        ;;
    *) echo "test.sh: no target $target; use claims, integration, kernels, or none" >&2 && exit 2 ;;
esac
finish

for name in "${layers[@]}"; do cat "$work/$name.end"; done >"$work/summary"
failed=$((${#layers[@]} - $(grep -cE '^\S+ +(ok|skipped) ' "$work/summary")))
skipped=$(grep -cE '^\S+ +skipped ' "$work/summary")
echo
echo "== summary: ${#layers[@]} layers, $failed failed, $skipped skipped, in $((SECONDS / 60)) min $((SECONDS % 60)) s"
cat "$work/summary"
grep -hE '^(FAILED|ERROR|REPEATED) ' "$work"/*.log | cut -c 1-200
sed -nE 's/^SKIPPED \[([0-9]+)\] [^ ]+ /\1 /p' "$work"/*.log |
    awk '{ n = $1; $1 = ""; count[$0] += n } END { for (why in count) print "skipped " count[why] ":" why }' |
    sort -k2,2nr | tee "$work/skipped"
echo "Not in this run: $rest."
if [ "${CI:-}" = true ] && [ "$skipped" != 0 ]; then
    echo "With CI=true, a skipped layer is a failure."
    exit 1
fi
if [ "${CI:-}" = true ] && [ "$target" != kernels ] && grep -qvEf $excused "$work/skipped"; then
    echo "With CI=true, these are failures. Does packaging/apt.txt lack a package?"
    grep -vEf $excused "$work/skipped"
    exit 1
fi
[ "$failed" = 0 ]
