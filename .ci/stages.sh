# shellcheck shell=bash
# Sourced by scripts that run several long commands, to report how long each took.

stage_times=()

# stage COMMAND...: runs a command, and fails if it does.
stage() {
    local began=$SECONDS code=0
    echo "=== $*"
    "$@" || code=$?
    echo "=== $*: exit code $code after $((SECONDS - began)) s"
    stage_times+=("$(printf '%5d s  %s' $((SECONDS - began)) "$*")")
    return "$code"
}

report_stages() {
    printf '%s\n' "${stage_times[@]}"
    echo "=== all stages passed after $SECONDS s"
}
