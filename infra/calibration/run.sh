#!/bin/sh
# Buys a file between two nodes on Filecoin's calibration network, and collects the money. See README.md.
set -eu

POP=${POP:-pop}
DIR=${DIR:-$HOME/pop-calibration}
export POP_WALLET_PASSPHRASE="${POP_WALLET_PASSPHRASE:-calibration}"

say() { printf '\n== %s\n' "$*"; }
show() { printf '$ pop %s\n' "$*"; "$POP" --repo "$DIR/$node" "$@"; }

# Starts the provider and the client, which is connected to it.
start_nodes() {
    mkdir -p "$DIR"
    set -- --chain "$URL" --log-level warn ${TOKEN_FILE:+--chain-token-file "$TOKEN_FILE"}
    "$POP" --repo "$DIR/provider" start --listen /ip4/127.0.0.1/tcp/41504 --price "10 FIL/GiB" "$@" \
        2>>"$DIR/provider.log" &
    wait_for provider
    peer=$("$POP" --repo "$DIR/provider" ping --json | sed 's/.*"peer_id":"\([^"]*\)".*/\1/')
    "$POP" --repo "$DIR/client" start --listen /ip4/127.0.0.1/tcp/41604 \
        --bootstrap "/ip4/127.0.0.1/tcp/41504/p2p/$peer" "$@" 2>>"$DIR/client.log" &
    wait_for client
    trap 'for node in client provider; do "$POP" --repo "$DIR/$node" off || true; done' EXIT
}

wait_for() {
    until [ -e "$DIR/$1/api" ]; do sleep 1; done
}

# Waits until both addresses have money: the provider needs some for its messages.
fund_nodes() {
    for node in provider client; do
        address=$("$POP" --repo "$DIR/$node" wallet default)
        say "send test FIL to the $node: $address"
        if [ -n "${FAUCET:-}" ]; then "$FAUCET" "$address"; fi
        until "$POP" --repo "$DIR/$node" wallet balance --json | grep -q '"balance_atto":"[1-9]'; do sleep 5; done
        show wallet balance
    done
    # The provider sells as soon as it has seen that it can pay fees.
    node=provider
    show doctor
}

buy() {
    start_nodes
    fund_nodes
    say "the provider adds a file of 8 MiB"
    [ -e "$DIR/file" ] || head -c 8388608 /dev/urandom >"$DIR/file"
    node=provider
    root=$("$POP" --repo "$DIR/provider" add "$DIR/file" --cache-rf 0 --quiet --json | sed 's/.*"root":"\([^"]*\)".*/\1/')
    say "the client buys it, which creates a payment channel and waits until that is final"
    node=client
    rm -f "$DIR/copy"
    show get "$root/file" -o "$DIR/copy" --max-price "10 FIL/GiB"
    cmp "$DIR/file" "$DIR/copy"
    show pay list
    say "the client settles the channel; the provider submits its vouchers by itself"
    channel=$("$POP" --repo "$DIR/client" pay list --json | sed 's/.*"channel":"\([^"]*\)".*/\1/')
    show pay settle "$channel"
    node=provider
    until "$POP" --repo "$DIR/provider" pay list --json | grep -q '"redeemed_atto":"[1-9]'; do sleep 5; done
    show pay list
    say "run '$0 collect $URL' after the epoch in the column 'settles at'"
}

collect() {
    start_nodes
    for node in provider client; do
        say "the $node"
        until "$POP" --repo "$DIR/$node" pay list --json | grep -q '"state":"closed"'; do sleep 5; done
        show pay list
        show pay earnings
        show wallet balance
    done
}

case "${1:-}" in
    buy | collect) URL=${2:?"usage: $0 buy|collect URL"}; "$1" ;;
    *) echo "usage: $0 buy|collect URL" >&2; exit 2 ;;
esac
