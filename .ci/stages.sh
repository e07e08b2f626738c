# Runs stages, goes on after a failure, and prints a table of the results. A stage is a function.
# shellcheck shell=bash

logs=$PWD/target/ci-logs
order=()
declare -A width=() needs=() is_optional=() is_chosen=() running=() result=()

# stages WIDTH "NEEDS" NAME...
# Stages start in the order of these calls, and only if the earlier stages NEEDS have passed. While one runs, at most WIDTH run at once.
# A stage of width 0 is not counted. In a whole run, it gets only the processor time that the others leave.
stages() {
    local name
    for name in "${@:3}"; do
        order+=("$name")
        width[$name]=$1
        needs[$name]=$2
    done
}

# These stages run only when they are named.
optional() {
    local name
    for name; do is_optional[$name]=1; done
}

choose() {
    local need
    if [[ -z $1 || -z ${width[$1]-} ]]; then
        echo "There is no stage '$1'. The stages are: ${order[*]}" | fold -sw 100 >&2
        exit 2
    fi
    is_chosen[$1]=1
    for need in ${needs[$1]}; do choose "$need"; done
}

# choose_stages [NAME...]
choose_stages() {
    local name
    for name; do choose "$name"; done
    niceness=0
    if [ $# -eq 0 ]; then
        niceness=19
        for name in "${order[@]}"; do [ -n "${is_optional[$name]-}" ] || choose "$name"; done
    fi
}

must_wait() {
    local other count=0 limit=${width[$1]}
    for other in "${!running[@]}"; do
        [[ " ${needs[$1]} " != *" $other "* ]] || return 0
        if [ "${width[$other]}" -gt 0 ]; then
            count=$((count + 1))
            limit=$((${width[$other]} < limit ? ${width[$other]} : limit))
        fi
    done
    ((limit > 0 && count >= limit))
}

# Never call this from a condition: that would switch off `set -e` inside the stage.
start_stage() {
    local name=$1 need
    for need in ${needs[$name]}; do
        if [ "${result[$need]}" != passed ]; then
            result[$name]="not run: it needs $need"
            return
        fi
    done
    : >"$logs/$name.log"
    : >"$logs/$name.time"
    # With a process group of its own, the stage can be ended together with all that it has started.
    set -m
    (
        set +em
        [ "${width[$name]}" -gt 0 ] || renice "$niceness" -p $BASHPID >/dev/null 2>&1
        TIMEFORMAT='%0R %0U %0S'
        time { (set -e; "$name") >>"$logs/$name.log" 2>&1; }
    ) </dev/null 2>"$logs/$name.time" &
    running[$name]=$!
    set +m
    if [ "${width[$name]}" -eq 1 ]; then
        printf '\n=== %s ===\n' "$name"
        tail -n +1 -f -s 0.1 --pid "${running[$name]}" "$logs/$name.log" &
        wait $!
        end_stage "$name"
    fi
}

end_stage() {
    if wait "${running[$1]}"; then result[$1]=passed; else result[$1]=FAILED; fi
    kill -KILL -- "-${running[$1]}" 2>/dev/null || true
    unset "running[$1]"
    if [ "${width[$1]}" -ne 1 ]; then
        printf '\n=== %s ===\n' "$1"
        cat "$logs/$1.log"
    fi
    echo "--- $1: ${result[$1]}, $SECONDS s into the run"
}

poll_stages() {
    local name
    sleep 0.2
    for name in "${!running[@]}"; do
        kill -0 "${running[$name]}" 2>/dev/null || end_stage "$name"
    done
}

# It also ends a run that was interrupted. Failures come last, where a reader looks first.
report_and_exit() {
    local status=$? name seconds user system cpu cpu_total=0
    for name in "${!running[@]}"; do
        kill -- "-${running[$name]}" 2>/dev/null || true
        result[$name]=interrupted
    done
    for name in "${order[@]}"; do
        if [[ ${result[$name]-} =~ FAILED|interrupted ]]; then
            printf '\n=== %s %s: the end of %s ===\n' "$name" "${result[$name]}" "$logs/$name.log"
            tail -n 60 "$logs/$name.log"
        fi
    done
    echo
    print_row stage seconds "CPU seconds" result
    for name in "${order[@]}"; do
        [ -n "${is_chosen[$name]-}" ] || continue
        seconds='' cpu=''
        if [[ ${result[$name]-} =~ passed|FAILED ]] && read -r seconds user system < <(grep -x '[0-9 ]*' "$logs/$name.time"); then
            cpu=$((user + system))
            cpu_total=$((cpu_total + cpu))
        fi
        print_row "$name" "$seconds" "$cpu" "${result[$name]-not run}"
        [ "${result[$name]-}" = passed ] || status=$((status ? status : 1))
    done
    print_row all $SECONDS $cpu_total "$([ "$status" -eq 0 ] && echo passed || echo FAILED)"
    # Cargo goes on after a failed test, so its message can be far from the end of its log.
    for name in "${order[@]}"; do
        [ "${result[$name]-}" != FAILED ] || grep -a -m 3 -A 3 'panicked at' "$logs/$name.log" | cut -c -500 || true
    done
    exit "$status"
}

print_row() {
    printf '%-16s %8s %12s  %s\n' "$@"
}

run_stages() {
    local name
    mkdir -p "$logs"
    trap report_and_exit EXIT
    trap 'exit 130' HUP INT TERM
    for name in "${order[@]}"; do
        [ -n "${is_chosen[$name]-}" ] || continue
        while must_wait "$name"; do poll_stages; done
        start_stage "$name"
    done
    while [ ${#running[@]} -gt 0 ]; do poll_stages; done
}
