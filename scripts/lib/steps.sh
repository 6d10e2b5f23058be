# shellcheck shell=bash
# The steps of scripts/test.

DEFAULT_STEPS=(build unit conformance core)
QUICK_STEPS=(format ignored clippy changed failover)
CI_STEPS=(prerequisites format ignored build background install-servers python deny gate bench ui chat workers readme)
CI_STEPS+=(helm-lint helm servers cluster workloads clippy seeds timing)
RELEASE_STEPS=(tools packaging checkov release upgrade compatibility helm-scenarios microbenchmarks instructions)
RELEASE_STEPS+=(vendored-openssl minimal sharing openapi docs simulation full-workloads fixed-seeds soak)

# The simulation comes first: its build ends on one core, which would leave the other idle at the end of a run.
BACKGROUND_STEPS=(seeds clippy)
# These assert on wall-clock time, so no other run of scripts/test may be using the machine.
EXCLUSIVE_STEPS=(timing release upgrade compatibility microbenchmarks full-workloads fixed-seeds attack)
STEPS_WITHOUT_KAFKA=("${DEFAULT_STEPS[@]}" "${QUICK_STEPS[@]}")
STEPS_WITH_BENCH=(bench workloads)
STEPS_WITH_ARGUMENTS=(changed failover unit conformance core bench ui chat helm servers cluster workloads timing release)
STEPS_WITH_ARGUMENTS+=(upgrade compatibility microbenchmarks instructions vendored-openssl docs packaging clients attack)
STEPS_WITH_ARGUMENTS+=(full-workloads lifecycle soak)

# The modules of cluster-tests/tests/cluster/ that prove the claims of README.md.
CORE_MODULES=(access backup cut_off durability failover membership partitions pauses stale_api streams)
CORE_MODULES+=(tenant_features tenant_hosting tenant_identity work_queues)
TIMING='test(/(^|::)timing::/)'
CORE="test(/^($(IFS='|' && printf '%s' "${CORE_MODULES[*]}"))::/) & not $TIMING"

# Selects by exclusion, so that a new test program cannot be left out. .config/nextest.toml excludes conformance.
unit_tests() {
    run_tests --tests "$slots" 'not (binary(=cluster) | binary(=servers) | package(=rookery-bench))'
}

# Runs the unit tests of crates that changed since this branch left main; with uncommitted changes, since HEAD.
changed_tests() {
    # With the node among them, the crates get the same features as in the whole workspace. It has no library to test.
    local since file folder name packages=(-p rookery) built_tests=$work/none cargo_options=("${cargo_options[@]}")
    since=$(git merge-base HEAD main 2>/dev/null || git merge-base HEAD origin/main 2>/dev/null || echo HEAD)
    [ -z "$(git status --porcelain)" ] || since=HEAD
    while read -r file; do
        folder=$(dirname "${file/#node\/fuzz\//node/fuzzing/}")
        until [ "$folder" = . ] || [ -e "$folder/src/lib.rs" ]; do folder=$(dirname "$folder"); done
        name=$(sed -n '/^\[package\]/,/^\[/s/^name = "\(.*\)"/\1/p' "$folder/Cargo.toml")
        if [ -n "$name" ] && ! is_in "$name" "${packages[@]}"; then packages+=(-p "$name"); fi
        if [[ $file == node/connectors/*kafka* ]]; then cargo_options+=(--features rookery/kafka); fi
    done < <(git diff --name-only "$since" && git ls-files --others --exclude-standard)
    if [ ${#packages[@]} = 2 ]; then
        printf 'No library has changed.\n'
        return
    fi
    run_tests --lib "$slots" 'all()' --no-tests=pass
}

conformance() {
    if [ "${1:-}" = --write ]; then
        WRITE_PAGE=1 cargo test "${cargo_options[@]}" "${packages[@]}" -q --test conformance -- page
    else
        build_nodes && cargo test "${cargo_options[@]}" "${packages[@]}" --test conformance -- "$@"
    fi
}

core_clusters() {
    local module
    for module in "${CORE_MODULES[@]}"; do
        [ ! -e "cluster-tests/tests/cluster/$module.rs" ] || continue
        printf 'CORE_MODULES in scripts/lib/steps.sh names %s, which does not exist\n' "$module" >&2
        return 1
    done
    run_cluster_tests "$cluster_slots" "$CORE"
}

# Kills a node while clients publish, and checks that no acknowledged message is lost.
one_cluster() {
    run_cluster_tests 1 'test(=failover::the_leader_dies_under_load)'
}

# Runs the cluster tests that `core` and `timing` leave out. Arguments select from all three.
other_clusters() {
    local filter="not (($CORE) | $TIMING)"
    [ $# = 0 ] || filter='all()'
    run_cluster_tests "$cluster_slots" "$filter"
}

timing_clusters() {
    run_cluster_tests 1 "$TIMING"
}

server_tests() {
    run_tests '--test servers' "$slots" 'binary(=servers)'
}

bench_tests() {
    run_tests --lib "$slots" 'package(=rookery-bench)'
}

# Runs the ignored unit tests, which print measurements. A debug build only shows that they still work.
microbenchmarks() {
    run_tests --tests 1 'not (binary(=cluster) | test(/^tests::(instructions|sharing)::/))' \
        --run-ignored only --success-output immediate
}

# Checks that the reason of every ignored test names the step that runs it.
ignored_tests() {
    local file line attribute runner status=0
    while IFS=: read -r file line attribute; do
        case $file in
        cluster-tests/tests/cluster/upgrade.rs | cluster-tests/tests/cluster/upgrade/*) runner=upgrade ;;
        cluster-tests/tests/cluster/* | node/tests/cluster/*) runner=release ;;
        node/broker/src/tests/instructions.rs) runner=instructions ;;
        node/broker/src/tests/sharing.rs) runner=sharing ;;
        cluster-tests/sim/*) runner= ;;
        *) runner=microbenchmarks ;;
        esac
        if [ -z "$runner" ]; then
            printf '%s:%s: no step runs ignored tests here; run the test by default, or delete it\n' "$file" "$line"
        elif [[ $attribute != *"#[ignore = \"$runner: "* ]]; then
            printf '%s:%s: write #[ignore = "%s: WHY"], run the test by default, or delete it\n' "$file" "$line" "$runner"
        else
            continue
        fi
        status=1
    done < <(git grep --untracked -nE '^\s*#\[(cfg_attr\(.*, *)?ignore\b' -- '*.rs')
    return "$status"
}

# Whether Debian packages can be installed without a password.
may_install() {
    [ "$(id -u)" = 0 ] && command -v apt-get >/dev/null
}

# Installs what the build with Kafka needs, and the tools for network namespaces.
prerequisites() {
    if may_install; then
        scripts/test-tools build-dependencies && scripts/test-tools namespaces
    elif ! command -v make >/dev/null || ! pkg-config --exists openssl; then
        printf 'The build needs make, pkg-config and the OpenSSL headers. On Debian, run scripts/test-tools %s.\n' \
            build-dependencies >&2
        return 1
    fi
}

# Installs the real servers that flows are tested with.
install_servers() {
    if may_install; then
        scripts/test-tools servers
    else
        printf 'Tests without their server are skipped. On Debian, scripts/test-tools servers installs them.\n'
    fi
}

# One pass, with the features that no test build has: the simulation, and the nodes of `scripts/bench connected`.
lint() {
    cargo clippy "${cargo_options[@]}" --workspace --all-targets \
        --features rookery/kafka,rookery-sim/simulation,rookery-bench/in-memory -- -D warnings
}

# The other steps link the system's OpenSSL, but scripts/release ships its own.
vendored_openssl() {
    local built_tests=$work/none
    run_tests '--test servers --features rookery/vendored-openssl' "$slots" 'test(/^kafka::/)'
}

# Lints the Python programs and checks their types.
python_lint() {
    local tools=$ROOKERY_TEST_TOOLS/python-linters/bin files program status=0
    local -x RUFF_CACHE_DIR=$target/ruff MYPY_CACHE_DIR=$target/mypy
    scripts/test-tools python-linters || return
    mapfile -t files < <(
        {
            git ls-files --cached --others --exclude-standard '*.py'
            git grep --untracked -lI '^#!.*python'
        } | sort -u
    )
    "$tools/ruff" check "${files[@]}" || return
    # Programs have modules of the same names, so each is checked alone: a folder of cluster-tests, or else a file.
    for program in $(printf '%s\n' "${files[@]}" | sed -E 's#^(cluster-tests/(docs|helm|openapi))/.*\.py$#\1#' | sort -u); do
        "$tools/mypy" --no-error-summary "$program" || status=1
    done
    return "$status"
}

# Lints the example workers; `python` covers the Python one. The JavaScript tools are those of the chat example.
workers_lint() {
    local chat=docs/examples/chat workers=docs/examples/workers
    if [ ! -x "$chat/node_modules/.bin/biome" ]; then
        cluster-tests/skip workers 'needs the packages that scripts/test chat installs'
        return
    fi
    "$chat/node_modules/.bin/biome" check --error-on-warnings --config-path "$chat" "$workers/javascript" &&
        "$chat/node_modules/.bin/tsc" -p cluster-tests/clients/workers.tsconfig.json
}

# STEP: records a skip and fails, unless this host can run nodes in containers.
require_containers() {
    if [ "$(id -u)" != 0 ] || ! losetup --find >/dev/null 2>&1 ||
        ! [[ -w /sys/fs/cgroup/memory || -w /sys/fs/cgroup/cgroup.procs ]]; then
        cluster-tests/skip --unsupported-host "$1" 'needs root, cgroups and loop devices'
        return 1
    fi
}

# Runs one generated workload of each kind. A test build is too slow for the other oracles.
workloads() {
    local logs
    require_containers workloads || return 0
    build_nodes && logs=$(mktemp -dt rookery-workloads-XXXXXX) || return
    if ! ROOKERY_BIN=$target/debug/rookery "$target/debug/bench" isolation --seed "${1:-1,2,3}" --trials 1 --shrink 0 \
        --percent 2 --seconds 3 --check alive,memory,complete,delivered,recovery,restart --logs "$logs"; then
        printf "The nodes' logs are kept in %s. To rerun one seed: %s workloads SEED\n" "$logs" "$ROOKERY_TEST_COMMAND"
        return 1
    fi
    rm -r "$logs"
}

# The release rule: thirty workloads at full scale with every oracle, and the capacity of a 1 GiB container.
full_workloads() {
    local status=0
    require_containers full-workloads || return 0
    scripts/bench isolation --seed "${1:-$(seq -s , 30)}" --shrink 0 "${@:2}" || status=1
    if [ $# = 0 ]; then scripts/bench isolation --capacity || status=1; fi
    return "$status"
}

# Churns a release build for an hour, and checks for loss and leaks: [SECONDS [OPTION…]]
soak() {
    scripts/bench soak --seconds "${1:-3600}" "${@:2}"
}

# Runs a script that tests with a browser, and builds the nodes unless its arguments need none.
in_browser() {
    case ${2:-} in lint | --write) ;; *) build_nodes || return ;; esac
    ROOKERY_BIN=$target/debug/rookery with_data_in_memory "$@"
}

clients() {
    scripts/test-tools clients && build_nodes && "$target/debug/clients" "$@"
}

# Generates clients from a node's OpenAPI document, and calls the node with them.
generated_clients() {
    scripts/test-tools openapi && build_nodes || return
    local -x PYTHONDONTWRITEBYTECODE=1
    "$ROOKERY_TEST_TOOLS/openapi/bin/python" cluster-tests/openapi "$target/debug/rookery" "$ROOKERY_TEST_TOOLS"
}

# Not with nextest, whose timeouts are for the short forms.
attack() {
    build_nodes || return
    ROOKERY_ATTACK_LONG=1 cargo test "${cargo_options[@]}" "${packages[@]}" --test cluster -- \
        --test-threads 1 --nocapture --include-ignored "attack::${1:-}"
}

# Runs one plan of the life-cycle search: [SEED | PLAN [BINARY]]
lifecycle() {
    build_nodes || return
    local -x ROOKERY_LIFECYCLE_PLAN=${1:-1}
    if [ -n "${2:-}" ]; then
        local -x ROOKERY_BIN
        ROOKERY_BIN=$(realpath -e "$2") || return
    fi
    with_data_in_memory cargo test "${cargo_options[@]}" "${packages[@]}" --test cluster -- \
        --nocapture --ignored lifecycle::slow::
}

# Runs the tests marked `#[ignore = "release: …"]`: third-party clients, attacks, growth, and longer forms of others.
release_clusters() {
    run_cluster_tests 2 'not test(/^upgrade::/)' --run-ignored only
}

# Rolls a cluster from the previous release to this build. ROOKERY_PREVIOUS_BIN names a binary of that release to use
# instead of building one.
upgrade() {
    build_nodes || return
    local -x ROOKERY_PREVIOUS_BIN=${ROOKERY_PREVIOUS_BIN:-}
    [ -n "$ROOKERY_PREVIOUS_BIN" ] || ROOKERY_PREVIOUS_BIN=$(cluster-tests/previous-release) || return
    ROOKERY_PREVIOUS_BIN=$(realpath -e "$ROOKERY_PREVIOUS_BIN") || return
    run_cluster_tests 1 'test(/^upgrade::/)' --run-ignored only --success-output immediate
}

# Runs the previous release's own cluster and conformance tests against this build.
compatibility() {
    build_nodes && scripts/test-tools nextest || return
    with_data_in_memory cluster-tests/compatibility/run "$target/debug/rookery" "$cluster_slots" "$@"
}

# Runs the commands of these pages, or of all, as a reader would, and checks the links and the output.
pages() {
    build_nodes || return
    local -x ROOKERY_BIN=$target/debug/rookery PYTHONDONTWRITEBYTECODE=1
    python3 cluster-tests/docs "$(realpath "$ROOKERY_BIN")" "$@"
}

# Runs the commands of README.md. Its `cargo run` is stubbed with the debug build.
readme() {
    if may_install; then
        scripts/test-tools namespaces || return
    elif ! command -v ip >/dev/null || ! command -v unshare >/dev/null; then
        cluster-tests/skip readme 'needs ip (iproute2) and unshare (util-linux)'
        return
    elif ! unshare --map-root-user --net true; then
        cluster-tests/skip --unsupported-host readme 'needs unprivileged user namespaces'
        return
    fi
    pages README.md
}

# Runs every command in README.md and docs/, and every example in the code.
documentation() {
    if [ $# -gt 0 ]; then
        pages "$@"
        return
    fi
    if cluster-tests/helm/kube check 2>/dev/null; then scripts/test-tools kubernetes || return; fi
    scripts/test-tools clients && pages && cargo test "${cargo_options[@]}" --workspace --doc
}

# Time would depend on what else the machine does.
instructions() {
    if may_install; then
        scripts/test-tools valgrind || return
    elif ! command -v valgrind >/dev/null; then
        cluster-tests/skip instructions 'valgrind is not installed; on Debian, run scripts/test-tools valgrind'
        return
    fi
    node/broker/valgrind/instructions "$@"
}

# By default only the lints: the other checks build a release.
packaging() {
    packaging/test/run "${@:-lint}"
}

# Runs a check of the chart that needs Helm, but no Kubernetes.
helm_lint() {
    if ! command -v micromamba >/dev/null && [ ! -x "$ROOKERY_TEST_TOOLS/kubernetes/bin/helm" ]; then
        cluster-tests/skip "helm $1" 'needs micromamba to install Helm'
        return
    fi
    cluster-tests/helm/test "$1"
}

# Runs scenarios of the chart on a real Kubernetes.
helm_install() {
    local reason status=0
    if [ "${1:-}" = values ]; then
        helm_lint values
        return
    fi
    reason=$(cluster-tests/helm/kube check 2>&1) || status=$?
    case $status in
    0) build_nodes && ROOKERY_BIN=$target/debug/rookery cluster-tests/helm/test "${@:-smoke}" ;;
    1) cluster-tests/skip --unsupported-host helm "Kubernetes ${reason#kube: }" ;;
    *) cluster-tests/skip helm "Kubernetes ${reason#kube: }" ;;
    esac
}

dependencies() {
    scripts/test-tools deny && cargo deny --locked check bans licenses sources
}

step tools            setup                  scripts/test-tools
step prerequisites    setup                  prerequisites
step format           everything             cargo fmt --all --check
step ignored          everything             ignored_tests
step build            setup                  with_huge_pages build_all
step changed          everything             changed_tests
step failover         cluster-tests          one_cluster
step unit             unit-tests,manual      unit_tests
step conformance      cluster-tests          with_data_in_memory conformance
step core             cluster-tests          core_clusters
step background       setup                  start_background_steps
step install-servers  setup                  install_servers
step python           everything             python_lint
step deny             code                   dependencies
step gate             code                   scripts/lib/results-test
step packaging        everything             packaging
step checkov          chart                  helm_lint checkov
step bench            bench,manual           bench_tests
step ui               dashboard,manual       in_browser node/ui/tests/run
step chat             examples               in_browser docs/examples/chat/test/run
step workers          examples               workers_lint
step readme           everything             readme
step helm-lint        chart,packaging        helm_lint lint
step helm             chart,packaging        helm_install
step servers          code                   server_tests
step cluster          cluster-tests          other_clusters
step workloads        bench                  workloads
step clippy           everything             with_huge_pages lint
step seeds            simulation             with_huge_pages scripts/simulate 20
step timing           cluster-tests          timing_clusters
step release          cluster-tests,examples release_clusters
step upgrade          cluster-tests          upgrade
step compatibility    code                   compatibility
step helm-scenarios   chart,packaging        helm_install scenarios
step microbenchmarks  unit-tests             microbenchmarks
step instructions     unit-tests             instructions
step vendored-openssl code                   vendored_openssl
step minimal          code                   cargo clippy --locked -p rookery --no-default-features -- -D warnings
step sharing          unit-tests             node/broker/valgrind/sharing
step openapi          openapi                generated_clients
step docs             everything             documentation
step simulation       simulation             scripts/simulate 200
step full-workloads   bench                  full_workloads
step fixed-seeds      everything             scripts/search --replay
step soak             bench                  soak
# Not part of `all`, whose step `release` runs the same tests.
step clients          everything             clients
step attack           cluster-tests          attack
step lifecycle        cluster-tests          lifecycle
