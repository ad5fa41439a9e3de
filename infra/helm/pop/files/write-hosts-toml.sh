#!/bin/sh
# Writes HOSTS_TOML into a folder for each of REGISTRIES, and removes these files on SIGTERM.
marker="# Written by the Helm release $RELEASE, which removes every file with this line."

remove_own() {
    for file in */hosts.toml; do
        if grep -qsxF "$marker" "$file"; then
            rm "$file"
            rmdir "${file%/*}" || true
        fi
    done
}

trap remove_own EXIT
trap 'exit 0' TERM
# A pod that was killed has left its files.
remove_own
case $HOST_IP in *:*) HOST_IP="[$HOST_IP]" ;; esac
for registry in $REGISTRIES; do
    mkdir -p "$registry"
    # Certificates count too: containerd ignores them once the folder has a hosts.toml.
    if [ -n "$(ls -A "$registry/")" ]; then
        echo "skipped $registry: its folder has other files"
    else
        printf '%s\n' "$marker" "$HOSTS_TOML" | sed "s/[$]HOST_IP/$HOST_IP/" >"$registry/hosts.toml"
        echo "wrote $registry/hosts.toml"
    fi
done
sleep 2147483647 &
trap 'kill $!; exit 0' TERM
echo "waiting for SIGTERM"
wait
