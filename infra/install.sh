#!/bin/sh
# Installs pop @VERSION@ in a folder: by default /usr/local/bin for root, and ~/.local/bin for other users.
#
#   sh install.sh [FOLDER]
#
# The variable RELEASE_URL names another copy of the release. The archive must have the SHA-256 that is written here.
set -eu

fail() {
    echo "error: $*" >&2
    exit 1
}

# Writes what a URL has to standard output.
download() {
    if command -v curl >/dev/null; then
        curl -fsSL --connect-timeout 30 --speed-time 60 "$1"
    elif wget --version >/dev/null 2>&1; then
        wget -q --timeout 60 --tries 1 -O - "$1"
    else
        # That of BusyBox, whose option for a timeout crashes on Debian.
        timeout 1800 wget -q -O - "$1"
    fi
}

# Gives the program $2 the capabilities of $1, without which a node could not bind ports below 1024 at its next start.
keep_capabilities() (
    PATH=$PATH:/usr/sbin:/sbin
    old=$(readlink -f "$1") && found=$(getcap "$old" 2>/dev/null) || exit 0
    [ -z "$found" ] || setcap "${found#"$old" }" "$2" 2>/dev/null
)

# A function, so that a shell which receives only a part of this file runs nothing.
main() {
    case ${1:-} in
    -*) fail "usage: sh install.sh [FOLDER]" ;;
    esac
    url=${RELEASE_URL:-@URL@}
    case $(uname -m)-$(uname -s) in
    x86_64-Linux) target=x86_64-linux sum=@x86_64@ ;;
    aarch64-Linux) target=aarch64-linux sum=@aarch64@ ;;
    *) sum='' ;;
    esac
    [ -n "$sum" ] || fail "this release has no program for $(uname -s) on $(uname -m); build pop from its source"
    if [ "$(id -u)" -eq 0 ]; then
        folder=${1:-/usr/local/bin}
        umask 022
    else
        folder=${1:-${HOME:?name a folder instead}/.local/bin}
    fi
    # In the folder itself, so that one rename replaces a program that runs.
    if ! mkdir -p "$folder" || ! work=$(mktemp -d "$folder/.pop.XXXXXX"); then
        fail "cannot write to $folder; name another folder, or run this as root"
    fi
    trap 'rm -rf "$work"' EXIT
    trap 'exit 1' HUP INT TERM
    folder=$(CDPATH='' cd "$folder" && pwd)
    df -Pk "$folder" | awk 'NR == 2 && $4 < 120 * 1024 { exit 1 }' || fail "the installation needs 120 MiB of free space in $folder"

    name=pop-@VERSION@-$target
    echo "downloading $url/$name.tar.gz" >&2
    # Through a pipe, because a confined curl, like that of snap, may not write to hidden folders.
    { download "$url/$name.tar.gz" || : >"$work/failed"; } | cat >"$work/archive" || fail "cannot write to $folder"
    [ ! -e "$work/failed" ] || fail "cannot download $url/$name.tar.gz"
    [ "$(sha256sum <"$work/archive")" = "$sum  -" ] || fail "$name.tar.gz has a wrong checksum; nothing was installed"
    tar -xzf "$work/archive" -C "$work" "$name/pop" || fail "cannot unpack the archive in $folder"
    version=$("$work/$name/pop" --version) || fail "the program does not run in $folder; nothing was installed"
    [ ! -d "$folder/pop" ] || fail "$folder/pop is a folder; name another folder"
    keep_capabilities "$folder/pop" "$work/$name/pop" ||
        fail "cannot keep the capabilities of $folder/pop; nothing was installed; run: sudo sh install.sh \"$folder\""
    mv -f "$work/$name/pop" "$folder/pop"
    echo "installed $version as $folder/pop"
    first=$(command -v pop) || first=''
    # The PATH can reach the new program through a link.
    if [ -z "$first" ] || [ "$(readlink -f "$first")" != "$(readlink -f "$folder/pop")" ]; then
        [ -z "$first" ] || echo "warning: the command pop runs another program, $first, which comes first in the PATH" >&2
        echo "to run it as pop: export PATH=\"$folder:\$PATH\""
    fi
}

main "$@"
