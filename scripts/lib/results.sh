# shellcheck shell=bash
# Records the result of each step under a hash of its inputs, so that `scripts/test all` reruns only what a change can
# affect.
#
# A step depends on every file that is in none of the groups below, and on the groups that it names in `reads`. A new
# file or directory therefore invalidates all results until it is put into a group.

declare -A FILE_GROUPS=(
    # The binary embeds most of the manual, but only the steps that name this group request its pages.
    [manual]='^docs/.*[.]md$|^docs/images/'
    [notes]='^[^/]*[.]md$|^(node|proto|cluster-tests|helm|packaging)/.*[.]md$'
    [examples]='^docs/examples/'
    [doc-tests]='^cluster-tests/docs/'
    [openapi]='^cluster-tests/openapi/'
    [chart]='^helm/|^cluster-tests/helm/'
    [packaging]='^packaging/'
    [release-script]='^scripts/release$'
    # All but dist/, which the binary embeds.
    [dashboard]='^node/ui/(src/|tests/|public/|[^/]*$)'
    # Compiled only with cfg(test).
    [unit-tests]='^node/[^/]*/src/tests/.*[.]rs$'
    [cluster-tests]='^cluster-tests/tests/(cluster|conformance)/|^node/tests/cluster/'
    [simulation]='^cluster-tests/sim/'
    [bench]='^cluster-tests/bench/'
)
# Every manifest takes part in feature resolution, and Rust tests check the chart's alerts.
ALWAYS_READ='Cargo[.]toml$|^helm/files/'
# Tests that depend on the pages that they name, although their steps do not read the whole manual.
TESTS_OF_PAGES=(cluster-tests/src cluster-tests/tests node/tests/cluster)

# Prints the hash and path of every file as it is now, committed or not.
list_files() {
    local index
    index=$(git rev-parse --git-path index)
    local -x GIT_INDEX_FILE=$results_scratch/index
    cp -p "$index" "$GIT_INDEX_FILE" && git add --all && git -c core.quotePath=false ls-files --stage
}

# Prints what else can change a result: BUILD.
list_conditions() {
    printf '%s\n' "$1" "${CI:+CI}"
    id -u
    rustc --version
    env | grep -E '^(ROOKERY_|PROPTEST_|RUSTFLAGS=|CARGO_PROFILE_|CHROMIUM=|WRITE_PAGE=)' | grep -v '^ROOKERY_TEST_' | sort ||
        true
}

# Prints the hash of a step's inputs: STEP FILE_LIST.
inputs_hash() {
    local group grouped='^$' wanted=$ALWAYS_READ
    for group in "${!FILE_GROUPS[@]}"; do grouped+="|${FILE_GROUPS[$group]}"; done
    for group in ${reads[$1]//,/ }; do
        case $group in
        code) ;;
        everything) wanted=. ;;
        *) wanted+="|${FILE_GROUPS[$group]:?the step $1 names no group of files}" ;;
        esac
    done
    if [[ ${reads[$1]} == *cluster-tests* ]]; then wanted+=$named_pages; fi
    awk -F '\t' -v grouped="$grouped" -v wanted="$wanted" '$2 !~ grouped || $2 ~ wanted' "$2" |
        cat - "$results_scratch/conditions" | git hash-object --stdin
}

# RESULTS_DIRECTORY SCRATCH_DIRECTORY BUILD. Outside a git checkout, nothing is recorded.
open_results() {
    results=
    results_scratch=$2
    if [ ! -e .git ] || ! list_files >"$results_scratch/files"; then return; fi
    results=$1
    list_conditions "$3" >"$results_scratch/conditions"
    named_pages=$(git grep --untracked -hE '^\s*[^/ ].*docs/.*[.]md' -- "${TESTS_OF_PAGES[@]}" |
        grep -oE 'docs/[a-z0-9/-]+[.]md' | sort -u | sed 's/^/|^/' | tr -d '\n' || true)
}

# Prints the path of a step's result for the files as they were at the start of this run.
result_file() {
    printf '%s/%s/%s\n' "$results" "$1" "$(inputs_hash "$1" "$results_scratch/files")"
}

has_result() {
    [ -n "$results" ] && [ "${reads[$1]}" != setup ] && [ -e "$(result_file "$1")" ]
}

# A step that skipped a test because a tool was missing is rerun: the tool may be installed by now.
has_passed() {
    has_result "$1" && grep -q '^passed ' "$(result_file "$1")" &&
        ! grep -qv '(unsupported host' "$(result_file "$1").skips"
}

# STEP passed|failed SECONDS, with the tests that it skipped on stdin.
record_result() {
    local file
    if [ -z "$results" ] || [ "${reads[$1]}" = setup ]; then return; fi
    file=$(result_file "$1")
    list_files >"$results_scratch/files-now"
    if [ "$(inputs_hash "$1" "$results_scratch/files-now")" != "${file##*/}" ]; then
        printf 'The result of %s is not recorded: its files have changed since this run began.\n' "$1" >&2
        return
    fi
    mkdir -p "${file%/*}"
    cat >"$file.skips"
    printf '%s %s\n' "$2" "$3" >"$file"
}

# Prints a table of these steps for the files as they are now. Fails unless all have passed.
print_results() {
    local name result seconds status=0
    if [ -z "$results" ]; then
        printf 'Results are recorded only in a git checkout.\n' >&2
        return 1
    fi
    list_files >"$results_scratch/files"
    printf '\n%-18s %-8s %7s\n' STEP RESULT SECONDS
    for name in "$@"; do
        [ "${reads[$name]}" != setup ] || continue
        result='not run' seconds=-
        if has_result "$name"; then read -r result seconds <"$(result_file "$name")"; fi
        printf '%-18s %-8s %7s\n' "$name" "$result" "$seconds"
        if has_result "$name"; then sed 's/^/    skipped: /' "$(result_file "$name").skips"; fi
        [ "$result" = passed ] || status=1
    done
    return "$status"
}
