# shellcheck shell=bash
# Functions for the scripts that package a built `pop`, which may be for another processor.

# Prints the processor of a program as `uname -m` does.
architecture_of() {
    case $(LC_ALL=C readelf --file-header "$1") in
    *X86-64*) echo x86_64 ;;
    *AArch64*) echo aarch64 ;;
    *) uname -m ;;
    esac
}

# Prints the name that Debian and images have for that processor.
platform_of() {
    architecture_of "$1" | sed 's/x86_64/amd64/; s/aarch64/arm64/'
}

is_native() {
    [ "$(architecture_of "$1")" = "$(uname -m)" ]
}

# Prints the emulator that a program needs, from Debian's qemu-user, or `env` if it needs none.
runner_of() {
    if is_native "$1"; then echo env; else echo "qemu-$(architecture_of "$1")"; fi
}

# Copies the program $1 to $2 without its symbols.
install_stripped() {
    local strip=strip
    is_native "$1" || strip=$(architecture_of "$1")-linux-gnu-strip
    install -D -m755 -s --strip-program="$strip" "$1" "$2"
}

# Copies the manual into a folder, with the paths that its links expect. Call it in the top folder of the clone.
install_manual() {
    mkdir -p "$1"
    git ls-files -z README.md docs infra/README.md | xargs -0 cp --parents --no-preserve=mode -t "$1"
}
