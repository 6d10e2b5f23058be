# shellcheck shell=bash
# Records the result of each step of scripts/test for the tree that it tested, so that `scripts/test all` can resume.

# The ID of the files as they are now, committed or not.
working_tree() {
    local index
    index=$(git rev-parse --git-path index)
    local -x GIT_INDEX_FILE=$1/index
    cp -p "$index" "$GIT_INDEX_FILE" && git add --all && git write-tree
}

# RESULTS_DIRECTORY SCRATCH_DIRECTORY
open_results() {
    results_scratch=$2
    tested_tree=$(working_tree "$results_scratch")
    results=$1/$tested_tree
    mkdir -p "$results"
}

has_passed() {
    grep -qs '^passed ' "$results/$1"
}

# STEP passed|failed SECONDS, with the tests that it skipped on stdin. Fails if a file has changed meanwhile.
record_result() {
    [ "$(working_tree "$results_scratch")" = "$tested_tree" ] || return
    cat >"$results/$1.skips"
    printf '%s %s\n' "$2" "$3" >"$results/$1"
}

# Prints a table of these steps. Fails unless all have passed.
print_results() {
    local name result seconds status=0
    printf '\ntree %s\n\n%-18s %-8s %7s\n' "$tested_tree" STEP RESULT SECONDS
    for name in "$@"; do
        result='not run' seconds=-
        if [ -e "$results/$name" ]; then read -r result seconds <"$results/$name"; fi
        printf '%-18s %-8s %7s\n' "$name" "$result" "$seconds"
        if [ -e "$results/$name" ]; then sed 's/^/    skipped: /' "$results/$name.skips"; fi
        [ "$result" = passed ] || status=1
    done
    return "$status"
}
