# Made by: python -m lvskeeper.cli.generated
# File names may have spaces: one a line. A backslash or a quote hides them in what is typed
_lvskeeper_files() {
    local typed=${cur//\\/}
    compopt -o filenames
    mapfile -t COMPREPLY < <(compgen "$1" -- "${typed#[\"\']}")
}
# Names of the running daemon. bash takes a colon for the start of a word, and completes that alone
_lvskeeper_names() {
    local typed=${COMP_LINE:0:COMP_POINT} name
    typed=${typed##*[[:space:]=]}
    while IFS= read -r name; do
        [[ $name == "$typed"* ]] && COMPREPLY+=("${name#"${typed%"${typed##*:}"}"}")
    done < <(lvskeeper status --names "$1" 2>/dev/null)
}
_lvskeeper() {
    local cur=${COMP_WORDS[COMP_CWORD]} prev=${COMP_WORDS[COMP_CWORD - 1]} path= word
    local codes='LK0101 LK0102 LK0103 LK0104 LK0105 LK0106 LK0107 LK0108 LK0109 LK0110 LK0111 LK0112 LK0113 LK0114 LK0115 LK0116 LK0201 LK0202 LK0203 LK0204 LK0205 LK0206 LK0207 LK0208 LK0209 LK0210 LK0211 LK0212 LK0213 LK0215 LK0216 LK0217 LK0218 LK0219 LK0220 LK0301 LK0302 LK0303 LK0304 LK0305 LK0306 LK0307 LK0308 LK0309 LK0311 LK0312 LK0313 LK0314 LK0315 LK0316 LK0317 LK0318 LK0319 LK0320 LK0321 LK0322 LK0323 LK0324 LK0325 LK0326 LK0327 LK0328 LK0329 LK0330 LK0331 LK0332 LK0333 LK0334 LK0335 LK0336 LK0337 LK0338 LK0339 LK0340 LK0341 LK0342 LK0343 LK0344 LK0345 LK0346 LK0347 LK0348 LK0349 LK0350 LK0351 LK0352 LK0353 LK0354 LK0355 LK0356 LK0357 LK0358 LK0360 LK0364 LK0365 LK0367 LK0368 LK0369 LK0370 LK0371 LK0372 LK0373 LK0374 LK0375 LK0376 LK0377 LK0401 LK0402 LK0403 LK0404 LK0405 LK0406 LK0407 LK0408 LK0409 LK0410 LK0411 LK0412 LK0413 LK0414 LK0415 LK0416 LK0417 LK0418 LK0419 LK0420 LK0421 LK0422 LK0423 LK0424 LK0425 LK0426 LK0427 LK0428 LK0429 LK0431 LK0432 LK0433 LK0434 LK0435 LK0436 LK0437 LK0438 LK0440 LK0441 LK0442 LK0443 LK0444 LK0445 LK0446 LK0447 LK0448 LK0449 LK0430'
    COMPREPLY=()
    # --option=value comes as three words
    if [[ $cur == = ]]; then
        cur=
    elif [[ $prev == = ]]; then
        prev=${COMP_WORDS[COMP_CWORD - 2]}
    fi
    # so does an address with its port
    [[ $cur == : ]] && prev=${COMP_WORDS[COMP_CWORD - 2]}
    [[ $prev == : ]] && prev=${COMP_WORDS[COMP_CWORD - 3]}
    for word in "${COMP_WORDS[@]:1:COMP_CWORD-1}"; do
        case "${path:+$path }$word" in
            check | rehearse | plan | convert | schema | pair | run | reload | confirm | restart | doctor | setup | cleanup | status | explain | events | top | trace | metrics | dump | replay | drain | undrain | weight | disable | enable | deny | undeny | handover | ipvs | toa | demo) path=${path:+$path }$word ;;
        esac
    done
    case "$path:$prev" in
        ':--signum') :; return ;;
        'check:-i' | 'check:--config-id') :; return ;;
        'check:--off') COMPREPLY=($(compgen -W "$codes" -- "$cur")); return ;;
        'check:--compat') COMPREPLY=($(compgen -W 'keepalived' -- "$cur")); return ;;
        'check:--as') _lvskeeper_files -f; return ;;
        'check:-o' | 'check:--output' | 'check:--format') COMPREPLY=($(compgen -W 'text json github' -- "$cur")); return ;;
        'rehearse:-i' | 'rehearse:--config-id') :; return ;;
        'rehearse:--off') COMPREPLY=($(compgen -W "$codes" -- "$cur")); return ;;
        'rehearse:--compat') COMPREPLY=($(compgen -W 'keepalived' -- "$cur")); return ;;
        'rehearse:-o' | 'rehearse:--output' | 'rehearse:--format') COMPREPLY=($(compgen -W 'text json github' -- "$cur")); return ;;
        'plan:--against') :; return ;;
        'plan:--peer') _lvskeeper_files -f; return ;;
        'plan:--run-dir') _lvskeeper_files -d; return ;;
        'plan:--state-dir') _lvskeeper_files -d; return ;;
        'plan:-i' | 'plan:--config-id') :; return ;;
        'plan:--off') COMPREPLY=($(compgen -W "$codes" -- "$cur")); return ;;
        'plan:--compat') COMPREPLY=($(compgen -W 'keepalived' -- "$cur")); return ;;
        'plan:-o' | 'plan:--output' | 'plan:--format') COMPREPLY=($(compgen -W 'text json' -- "$cur")); return ;;
        'convert:--to') COMPREPLY=($(compgen -W 'keepalived yaml' -- "$cur")); return ;;
        'convert:-o' | 'convert:--output') _lvskeeper_files -f; return ;;
        'convert:-i' | 'convert:--config-id') :; return ;;
        'convert:--off') COMPREPLY=($(compgen -W "$codes" -- "$cur")); return ;;
        'convert:--compat') COMPREPLY=($(compgen -W 'keepalived' -- "$cur")); return ;;
        'schema:-o' | 'schema:--output') COMPREPLY=($(compgen -W 'json' -- "$cur")); return ;;
        'pair:--into') _lvskeeper_files -f; return ;;
        'pair:-o' | 'pair:--output') COMPREPLY=($(compgen -W 'text json' -- "$cur")); return ;;
        'run:-f' | 'run:--file' | 'run:--use-file') _lvskeeper_files -f; return ;;
        'run:--run-dir') _lvskeeper_files -d; return ;;
        'run:--state-dir') _lvskeeper_files -d; return ;;
        'run:--web') :; return ;;
        'run:-i' | 'run:--config-id') :; return ;;
        'run:--off') COMPREPLY=($(compgen -W "$codes" -- "$cur")); return ;;
        'run:--compat') COMPREPLY=($(compgen -W 'keepalived' -- "$cur")); return ;;
        'run:--log-format') COMPREPLY=($(compgen -W 'auto console json keyvalue text' -- "$cur")); return ;;
        'run:--log-level') COMPREPLY=($(compgen -W 'error warning notice info debug' -- "$cur")); return ;;
        'run:-g' | 'run:--log-file') _lvskeeper_files -f; return ;;
        'run:--log-file-format') COMPREPLY=($(compgen -W 'json keyvalue text' -- "$cur")); return ;;
        'run:-S' | 'run:--log-facility') :; return ;;
        'run:--log-compat') COMPREPLY=($(compgen -W 'keepalived keepalived-only' -- "$cur")); return ;;
        'run:-t' | 'run:--config-test') _lvskeeper_files -f; return ;;
        'run:-s' | 'run:--namespace') :; return ;;
        'run:-A' | 'run:--snmp-agent-socket') _lvskeeper_files -f; return ;;
        'run:-p' | 'run:--pid') _lvskeeper_files -f; return ;;
        'run:-r' | 'run:--vrrp_pid') _lvskeeper_files -f; return ;;
        'run:-c' | 'run:--checkers_pid') _lvskeeper_files -f; return ;;
        'run:-b' | 'run:--bfd_pid') _lvskeeper_files -f; return ;;
        'run:--dump-dir') _lvskeeper_files -d; return ;;
        'run:--signum') :; return ;;
        'reload:--confirm') :; return ;;
        'reload:-o' | 'reload:--output') COMPREPLY=($(compgen -W 'text json' -- "$cur")); return ;;
        'reload:--run-dir') _lvskeeper_files -d; return ;;
        'confirm:-o' | 'confirm:--output') COMPREPLY=($(compgen -W 'text json' -- "$cur")); return ;;
        'confirm:--run-dir') _lvskeeper_files -d; return ;;
        'restart:-o' | 'restart:--output') COMPREPLY=($(compgen -W 'text json' -- "$cur")); return ;;
        'doctor:-f' | 'doctor:--file') _lvskeeper_files -f; return ;;
        'doctor:--run-dir') _lvskeeper_files -d; return ;;
        'doctor:--listen') :; return ;;
        'doctor:-o' | 'doctor:--output') COMPREPLY=($(compgen -W 'text json' -- "$cur")); return ;;
        'doctor:-i' | 'doctor:--config-id') :; return ;;
        'doctor:--off') COMPREPLY=($(compgen -W "$codes" -- "$cur")); return ;;
        'doctor:--compat') COMPREPLY=($(compgen -W 'keepalived' -- "$cur")); return ;;
        'setup:-o' | 'setup:--output') COMPREPLY=($(compgen -W 'text json' -- "$cur")); return ;;
        'cleanup:--run-dir') _lvskeeper_files -d; return ;;
        'cleanup:-o' | 'cleanup:--output') COMPREPLY=($(compgen -W 'text json' -- "$cur")); return ;;
        'status:-o' | 'status:--output') COMPREPLY=($(compgen -W 'table wide json' -- "$cur")); return ;;
        'status:--watch') :; return ;;
        'status:--is-master') _lvskeeper_names instance; return ;;
        'status:--is-serving') _lvskeeper_names vs; return ;;
        'status:--limit') :; return ;;
        'status:--ignore') :; return ;;
        'status:--names') COMPREPLY=($(compgen -W 'vs rs instance bfd' -- "$cur")); return ;;
        'status:--run-dir') _lvskeeper_files -d; return ;;
        'explain:-o' | 'explain:--output') COMPREPLY=($(compgen -W 'text json' -- "$cur")); return ;;
        'explain:--run-dir') _lvskeeper_files -d; return ;;
        'events:-n' | 'events:--last') :; return ;;
        'events:--since') :; return ;;
        'events:--until') :; return ;;
        'events:--about') :; return ;;
        'events:-l' | 'events:--level') COMPREPLY=($(compgen -W 'error warning notice info debug' -- "$cur")); return ;;
        'events:-e' | 'events:--event') :; return ;;
        'events:-o' | 'events:--output') COMPREPLY=($(compgen -W 'text json' -- "$cur")); return ;;
        'events:--run-dir') _lvskeeper_files -d; return ;;
        'events:--state-dir') _lvskeeper_files -d; return ;;
        'top:-d' | 'top:--delay') :; return ;;
        'top:--run-dir') _lvskeeper_files -d; return ;;
        'trace:-n' | 'trace:--connections') :; return ;;
        'trace:-t' | 'trace:--time') :; return ;;
        'trace:--interface') :; return ;;
        'trace:-o' | 'trace:--output') COMPREPLY=($(compgen -W 'text json' -- "$cur")); return ;;
        'trace:--run-dir') _lvskeeper_files -d; return ;;
        'metrics:--textfile') _lvskeeper_files -f; return ;;
        'metrics:--names') :; return ;;
        'metrics:-o' | 'metrics:--output') COMPREPLY=($(compgen -W 'text json' -- "$cur")); return ;;
        'metrics:--run-dir') _lvskeeper_files -d; return ;;
        'dump:-o' | 'dump:--output') COMPREPLY=($(compgen -W 'text json' -- "$cur")); return ;;
        'dump:--run-dir') _lvskeeper_files -d; return ;;
        'dump:--state-dir') _lvskeeper_files -d; return ;;
        'replay:-o' | 'replay:--output') COMPREPLY=($(compgen -W 'text json' -- "$cur")); return ;;
        'drain:--vs') _lvskeeper_names vs; return ;;
        'drain:--deadline') :; return ;;
        'drain:--idle') :; return ;;
        'drain:--limit') :; return ;;
        'drain:--for') :; return ;;
        'drain:--reason' | 'drain:--why') :; return ;;
        'drain:-o' | 'drain:--output') COMPREPLY=($(compgen -W 'text json' -- "$cur")); return ;;
        'drain:--run-dir') _lvskeeper_files -d; return ;;
        'undrain:--vs') _lvskeeper_names vs; return ;;
        'undrain:--limit') :; return ;;
        'undrain:-o' | 'undrain:--output') COMPREPLY=($(compgen -W 'text json' -- "$cur")); return ;;
        'undrain:--run-dir') _lvskeeper_files -d; return ;;
        'weight:--vs') _lvskeeper_names vs; return ;;
        'weight:--for') :; return ;;
        'weight:--reason' | 'weight:--why') :; return ;;
        'weight:-o' | 'weight:--output') COMPREPLY=($(compgen -W 'text json' -- "$cur")); return ;;
        'weight:--run-dir') _lvskeeper_files -d; return ;;
        'disable:--deadline') :; return ;;
        'disable:--idle') :; return ;;
        'disable:--limit') :; return ;;
        'disable:--for') :; return ;;
        'disable:--reason' | 'disable:--why') :; return ;;
        'disable:-o' | 'disable:--output') COMPREPLY=($(compgen -W 'text json' -- "$cur")); return ;;
        'disable:--run-dir') _lvskeeper_files -d; return ;;
        'enable:-o' | 'enable:--output') COMPREPLY=($(compgen -W 'text json' -- "$cur")); return ;;
        'enable:--run-dir') _lvskeeper_files -d; return ;;
        'deny:--for') :; return ;;
        'deny:--reason' | 'deny:--why') :; return ;;
        'deny:-o' | 'deny:--output') COMPREPLY=($(compgen -W 'text json' -- "$cur")); return ;;
        'deny:--run-dir') _lvskeeper_files -d; return ;;
        'undeny:--reason' | 'undeny:--why') :; return ;;
        'undeny:-o' | 'undeny:--output') COMPREPLY=($(compgen -W 'text json' -- "$cur")); return ;;
        'undeny:--run-dir') _lvskeeper_files -d; return ;;
        'handover:--limit') :; return ;;
        'handover:--reason' | 'handover:--why') :; return ;;
        'handover:-o' | 'handover:--output') COMPREPLY=($(compgen -W 'text json' -- "$cur")); return ;;
        'handover:--run-dir') _lvskeeper_files -d; return ;;
        'ipvs:-t' | 'ipvs:--tcp-service') :; return ;;
        'ipvs:-u' | 'ipvs:--udp-service') :; return ;;
        'ipvs:--sctp-service') :; return ;;
        'ipvs:-f' | 'ipvs:--fwmark-service') :; return ;;
        'ipvs:-s' | 'ipvs:--scheduler') :; return ;;
        'ipvs:-p' | 'ipvs:--persistent') :; return ;;
        'ipvs:-M' | 'ipvs:--netmask') :; return ;;
        'ipvs:--pe') :; return ;;
        'ipvs:-b' | 'ipvs:--sched-flags') :; return ;;
        'ipvs:-r' | 'ipvs:--real-server') :; return ;;
        'ipvs:-z' | 'ipvs:--laddr') :; return ;;
        'ipvs:-j' | 'ipvs:--synproxy') :; return ;;
        'ipvs:-V' | 'ipvs:--vsestablish-timeout') :; return ;;
        'ipvs:-w' | 'ipvs:--weight') :; return ;;
        'ipvs:-x' | 'ipvs:--u-threshold') :; return ;;
        'ipvs:-y' | 'ipvs:--l-threshold') :; return ;;
        'ipvs:--tun-type') :; return ;;
        'ipvs:--tun-port') :; return ;;
        'ipvs:--start-daemon') :; return ;;
        'ipvs:--stop-daemon') :; return ;;
        'ipvs:--syncid') :; return ;;
        'ipvs:--sync-maxlen') :; return ;;
        'ipvs:--mcast-interface') :; return ;;
        'ipvs:--mcast-group') :; return ;;
        'ipvs:--mcast-port') :; return ;;
        'ipvs:--mcast-ttl') :; return ;;
        'toa:--trust') :; return ;;
        'toa:--cgroup') _lvskeeper_files -d; return ;;
        'toa:--pins') _lvskeeper_files -d; return ;;
        'toa:-o' | 'toa:--output') COMPREPLY=($(compgen -W 'text json' -- "$cur")); return ;;
        'demo:--act') COMPREPLY=($(compgen -W 'director pair cluster' -- "$cur")); return ;;
        explain:vs) _lvskeeper_names vs; return ;;
        explain:rs) _lvskeeper_names rs; return ;;
        explain:instance) _lvskeeper_names instance; return ;;
        explain:bfd) _lvskeeper_names bfd; return ;;
    esac
    case "$path" in
        '')
            if [[ $cur == -* ]]; then
                COMPREPLY=($(compgen -W '-h --help --signum -V --version' -- "$cur"))
            else
                COMPREPLY=($(compgen -W 'check rehearse plan convert schema pair run reload confirm restart doctor setup cleanup status explain events top trace metrics dump replay drain undrain weight disable enable deny undeny handover ipvs toa demo' -- "$cur"))
            fi
            ;;
        'check')
            if [[ $cur == -* ]]; then
                COMPREPLY=($(compgen -W '-h --help --strict --allow-empty -i --config-id --off --compat --as --elsewhere -o --output --format' -- "$cur"))
            else
                _lvskeeper_files -f
            fi
            ;;
        'rehearse')
            if [[ $cur == -* ]]; then
                COMPREPLY=($(compgen -W '-h --help --table --strict -i --config-id --off --compat -o --output --format' -- "$cur"))
            else
                _lvskeeper_files -f
            fi
            ;;
        'plan')
            if [[ $cur == -* ]]; then
                COMPREPLY=($(compgen -W '-h --help --against --peer --run-dir --state-dir --allow-empty -i --config-id --off --compat -o --output --format' -- "$cur"))
            else
                _lvskeeper_files -f
            fi
            ;;
        'convert')
            if [[ $cur == -* ]]; then
                COMPREPLY=($(compgen -W '-h --help --to -o --output --force --dpvs-names -i --config-id --off --compat' -- "$cur"))
            else
                _lvskeeper_files -f
            fi
            ;;
        'schema')
            if [[ $cur == -* ]]; then
                COMPREPLY=($(compgen -W '-h --help -o --output' -- "$cur"))
            else
                :
            fi
            ;;
        'pair')
            if [[ $cur == -* ]]; then
                COMPREPLY=($(compgen -W '-h --help --into -o --output' -- "$cur"))
            else
                :
            fi
            ;;
        'run')
            if [[ $cur == -* ]]; then
                COMPREPLY=($(compgen -W '-h --help -f --file --use-file --run-dir --state-dir --allow-empty --web --dry-run -i --config-id --off --compat --log-format --log-level -g --log-file --log-file-format -S --log-facility --log-compat -t --config-test -l --log-console -D --log-detail -P --vrrp -C --check -B --no_bfd -I --dont-release-ipvs -V --dont-release-vrrp -s --namespace -x --snmp -A --snmp-agent-socket -p --pid -r --vrrp_pid -c --checkers_pid -b --bfd_pid --dump-dir --signum' -- "$cur"))
            else
                :
            fi
            ;;
        'reload')
            if [[ $cur == -* ]]; then
                COMPREPLY=($(compgen -W '-h --help --wait --no-wait --confirm --allow-empty -o --output --run-dir' -- "$cur"))
            else
                :
            fi
            ;;
        'confirm')
            if [[ $cur == -* ]]; then
                COMPREPLY=($(compgen -W '-h --help -o --output --run-dir' -- "$cur"))
            else
                :
            fi
            ;;
        'restart')
            if [[ $cur == -* ]]; then
                COMPREPLY=($(compgen -W '-h --help -o --output' -- "$cur"))
            else
                :
            fi
            ;;
        'doctor')
            if [[ $cur == -* ]]; then
                COMPREPLY=($(compgen -W '-h --help -f --file --run-dir --listen -o --output -i --config-id --off --compat' -- "$cur"))
            else
                :
            fi
            ;;
        'setup')
            if [[ $cur == -* ]]; then
                COMPREPLY=($(compgen -W '-h --help --remove --toa -o --output' -- "$cur"))
            else
                :
            fi
            ;;
        'cleanup')
            if [[ $cur == -* ]]; then
                COMPREPLY=($(compgen -W '-h --help --run-dir -o --output --vips' -- "$cur"))
            else
                :
            fi
            ;;
        'status')
            if [[ $cur == -* ]]; then
                COMPREPLY=($(compgen -W '-h --help -o --output --watch --cluster --is-master --is-serving --is-ready --limit --ignore --names --run-dir' -- "$cur"))
            else
                COMPREPLY=($(compgen -W 'vs rs vrrp bfd checks overrides drains access denials lips sync resources' -- "$cur"))
            fi
            ;;
        'explain')
            if [[ $cur == -* ]]; then
                COMPREPLY=($(compgen -W '-h --help -o --output --run-dir' -- "$cur"))
            else
                COMPREPLY=($(compgen -W "vs rs instance bfd ${cur:+$codes}" -- "$cur"))
            fi
            ;;
        'events')
            if [[ $cur == -* ]]; then
                COMPREPLY=($(compgen -W '-h --help -f --follow -n --last --since --until --about -l --level -e --event -o --output --run-dir --state-dir' -- "$cur"))
            else
                :
            fi
            ;;
        'top')
            if [[ $cur == -* ]]; then
                COMPREPLY=($(compgen -W '-h --help -d --delay --run-dir' -- "$cur"))
            else
                :
            fi
            ;;
        'trace')
            if [[ $cur == -* ]]; then
                COMPREPLY=($(compgen -W '-h --help -n --connections -t --time --demo --interface -o --output --run-dir' -- "$cur"))
            else
                _lvskeeper_names vs
            fi
            ;;
        'metrics')
            if [[ $cur == -* ]]; then
                COMPREPLY=($(compgen -W '-h --help --textfile --names -o --output --run-dir' -- "$cur"))
            else
                :
            fi
            ;;
        'dump')
            if [[ $cur == -* ]]; then
                COMPREPLY=($(compgen -W '-h --help --list -o --output --run-dir --state-dir' -- "$cur"))
            else
                :
            fi
            ;;
        'replay')
            if [[ $cur == -* ]]; then
                COMPREPLY=($(compgen -W '-h --help --inputs --events --probes -o --output' -- "$cur"))
            else
                _lvskeeper_files -f
            fi
            ;;
        'drain')
            if [[ $cur == -* ]]; then
                COMPREPLY=($(compgen -W '-h --help --vs --deadline --wait --idle --limit --for --reason --why --force -o --output --run-dir' -- "$cur"))
            else
                _lvskeeper_names rs
            fi
            ;;
        'undrain')
            if [[ $cur == -* ]]; then
                COMPREPLY=($(compgen -W '-h --help --vs --wait --limit --if-needed -o --output --run-dir' -- "$cur"))
            else
                _lvskeeper_names rs
            fi
            ;;
        'weight')
            if [[ $cur == -* ]]; then
                COMPREPLY=($(compgen -W '-h --help --vs --for --reason --why --force --if-needed -o --output --run-dir' -- "$cur"))
            else
                _lvskeeper_names rs
            fi
            ;;
        'disable')
            if [[ $cur == -* ]]; then
                COMPREPLY=($(compgen -W '-h --help --deadline --wait --idle --limit --for --reason --why -o --output --run-dir' -- "$cur"))
            else
                _lvskeeper_names vs
            fi
            ;;
        'enable')
            if [[ $cur == -* ]]; then
                COMPREPLY=($(compgen -W '-h --help --if-needed -o --output --run-dir' -- "$cur"))
            else
                _lvskeeper_names vs
            fi
            ;;
        'deny')
            if [[ $cur == -* ]]; then
                COMPREPLY=($(compgen -W '-h --help --for --reason --why --force -o --output --run-dir' -- "$cur"))
            else
                :
            fi
            ;;
        'undeny')
            if [[ $cur == -* ]]; then
                COMPREPLY=($(compgen -W '-h --help --reason --why --if-needed -o --output --run-dir' -- "$cur"))
            else
                :
            fi
            ;;
        'handover')
            if [[ $cur == -* ]]; then
                COMPREPLY=($(compgen -W '-h --help --cancel --if-needed --force --limit --reason --why -o --output --run-dir' -- "$cur"))
            else
                _lvskeeper_names instance
            fi
            ;;
        'ipvs')
            if [[ $cur == -* ]]; then
                COMPREPLY=($(compgen -W '-h --help -A --add-service -E --edit-service -D --delete-service -C --clear -a --add-server -e --edit-server -d --delete-server -L -l --list -Z --zero -S --save -R --restore -P --add-laddr -Q --del-laddr -G --get-laddr --set -t --tcp-service -u --udp-service --sctp-service -f --fwmark-service -6 --ipv6 -s --scheduler -p --persistent -M --netmask --pe -o --ops -b --sched-flags -r --real-server -g --gatewaying -i --ipip -m --masquerading --fullnat -z --laddr -j --synproxy -V --vsestablish-timeout -w --weight -x --u-threshold -y --l-threshold --tun-type --tun-port --tun-nocsum --tun-csum --tun-remcsum -n --numeric -c --connection --timeout --daemon --stats --rate -X --exact --thresholds --persistent-conn --tun-info --json --nosort --sort --start-daemon --stop-daemon --syncid --sync-maxlen --mcast-interface --mcast-group --mcast-port --mcast-ttl' -- "$cur"))
            else
                :
            fi
            ;;
        'toa')
            if [[ $cur == -* ]]; then
                COMPREPLY=($(compgen -W '-h --help --trust --cgroup --pins -o --output' -- "$cur"))
            else
                COMPREPLY=($(compgen -W 'enable status disable' -- "$cur"))
            fi
            ;;
        'demo')
            if [[ $cur == -* ]]; then
                COMPREPLY=($(compgen -W '-h --help --act' -- "$cur"))
            else
                :
            fi
            ;;
    esac
}
complete -F _lvskeeper lvskeeper
