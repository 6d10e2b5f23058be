# shellcheck shell=bash
# How scripts/test builds and runs the Rust tests.

# Most tests wait more than they compute. .config/nextest.toml gives more slots to those that do not.
slots=$((2 * $(nproc)))
# Cluster tests keep the cores busy already, and elections and leases run in real time.
cluster_slots=$((slots - slots / 4))
# The test programs that the step `build` has built. With this list, nextest needs no lock on the target directory.
built_tests=$work/built-tests.json
junit_report=$work/junit.xml

# Sets `cargo_options` and `packages` for a run: debug|optimized STEP…
#
# The debug build is that of `cargo test -p`, so each reuses what the other has compiled.
configure_build() {
    local build=$1 name has_kafka=
    cargo_options=(--locked)
    packages=(--workspace --exclude rookery-bench)
    for name in "${@:2}"; do
        is_in "$name" "${STEPS_WITHOUT_KAFKA[@]}" || has_kafka=1
        if is_in "$name" "${STEPS_WITH_BENCH[@]}"; then packages=(--workspace); fi
    done
    if [ "$build" = optimized ]; then
        cargo_options+=(--config .config/optimized.toml)
        # This minimizes the time of a first build, and affects only our own crates.
        export CARGO_INCREMENTAL=0 CARGO_PROFILE_DEV_DEBUG=false CARGO_PROFILE_DEV_CODEGEN_UNITS=1
    elif [ -z "$has_kafka" ]; then
        # librdkafka needs system packages.
        cargo_options+=(--no-default-features)
    fi
    # RUSTFLAGS replaces the flags in .cargo/config.toml.
    if [[ ${RUSTFLAGS-tokio_unstable} != *tokio_unstable* ]]; then RUSTFLAGS+=' --cfg tokio_unstable'; fi
    # Tests start thousands of processes, each of which would gather CPU jitter first. They use the kernel's entropy instead.
    if [ -n "${CI:-}" ]; then export AWS_LC_SYS_NO_JITTER_ENTROPY=1; fi
}

# rustc's allocator then has fewer page faults and TLB misses, which are expensive in a virtual machine.
with_huge_pages() {
    local -x MALLOC_CONF=thp:always,metadata_thp:always
    "$@"
}

# Runs tests of real nodes with data in memory. The tests kill processes, not machines, so memory proves as much as a
# disk and is faster.
with_data_in_memory() {
    local free_mib
    free_mib=$(df --output=avail -BM /dev/shm 2>/dev/null | tr -dc 0-9)
    if [ -z "${TMPDIR:-}" ] && [ "${free_mib:-0}" -ge 4096 ]; then local -x TMPDIR=/dev/shm; fi
    "$@"
}

# Not --all-targets, which builds every binary a second time, as a benchmark.
build_all() {
    scripts/test-tools nextest && cargo build "${cargo_options[@]}" "${packages[@]}" --bins --tests || return
    cargo nextest list "${cargo_options[@]}" "${packages[@]}" --tests --list-type binaries-only --message-format json \
        >"$built_tests"
}

# Builds the binaries that tests start. Selecting a test gives them the features of the dev-dependencies.
build_nodes() {
    [ -e "$built_tests" ] || cargo build "${cargo_options[@]}" "${packages[@]}" --bins --test cluster
}

# Runs tests with nextest, which gives each its own process and kills those that hang:
#
#   run_tests 'CARGO TARGETS' THREADS FILTERSET [NEXTEST OPTION…]
#
# The arguments of the step select tests by name.
run_tests() {
    local selection
    read -ra selection <<<"$1"
    selection=("${cargo_options[@]}" "${packages[@]}" "${selection[@]}")
    if [ -e "$built_tests" ]; then selection=(--binaries-metadata "$built_tests"); fi
    printf '[profile.default.junit]\npath = "%s"\nstore-failure-output = false\n' "$junit_report" >"$work/nextest.toml"
    scripts/test-tools nextest || return
    cargo nextest run "${selection[@]}" --tool-config-file "scripts-test:$work/nextest.toml" --test-threads "$2" \
        -E "$3" "${@:4}" -- "${arguments[@]}"
}

# THREADS FILTERSET [NEXTEST OPTION…]
run_cluster_tests() {
    build_nodes && with_data_in_memory run_tests '--test cluster' "$1" "binary(=cluster) & ($2)" "${@:3}"
}

# Prints the names of the tests that failed in the last call of `run_tests`.
failed_tests() {
    [ ! -e "$junit_report" ] ||
        awk -F '"' '/<testcase / { name = $2 } /<(failure|error)[ >]/ { print name }' "$junit_report" | sort -u
}

forget_failed_tests() {
    rm -f "$junit_report"
}
