# The scripts in this directory source this file.

arguments=()
packages=()
build=true

# Collects the arguments for the binary, and the Debian packages that they need.
parse_arguments() {
    local argument
    for argument in "$@"; do
        case $argument in
            --no-build) build=false; continue ;;
            -h | --help) usage; exit 0 ;;
            --netns | --netns-too) packages+=(iproute2) ;;
            --shape*) packages+=(iproute2 nftables) ;;
            *.xz) packages+=(xz-utils) ;;
        esac
        arguments+=("$argument")
    done
}

# run_testbed COMMAND [DIR] builds if `build` is true, and runs the command in DIR or at the top of the repository.
run_testbed() {
    cd "$(dirname "$0")/.."
    local binary=${CARGO_TARGET_DIR:-target}/release/starling-testbed
    [[ $binary == /* ]] || binary=$PWD/$binary
    if $build; then
        testbed/build ${packages[@]+"${packages[@]}"}
    fi
    if [ ! -x "$binary" ]; then
        echo "$1: there is no $binary: run testbed/build first" >&2
        exit 1
    fi
    cd "${2:-.}"
    exec "$binary" "$1" ${arguments[@]+"${arguments[@]}"}
}
