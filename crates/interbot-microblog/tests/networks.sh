# Builds a public network and three hosts, each behind its own NAT router, from network namespaces.
# The namespaces exist until this script exits, which it does when its standard input closes.
set -e
# `ip netns` needs a writable /run.
mount -t tmpfs none /run

ip netns add internet
ip -n internet link add name bridge type bridge
ip -n internet address add 198.51.100.1/24 dev bridge
ip -n internet link set dev bridge up
ip -n internet link set dev lo up

# Usage: behind LAST_OCTET NAME [MASQUERADE_FLAGS]
behind() {
    ip netns add "$2"
    ip netns add "router-$2"
    ip -n internet link add name "$2" type veth peer name outside netns "router-$2"
    ip -n internet link set dev "$2" master bridge up
    ip -n "router-$2" link add name inside type veth peer name router netns "$2"
    ip -n "router-$2" address add "198.51.100.$1/24" dev outside
    ip -n "router-$2" address add 10.0.0.1/24 dev inside
    ip -n "router-$2" link set dev outside up
    ip -n "router-$2" link set dev inside up
    ip -n "$2" address add 10.0.0.2/24 dev router
    ip -n "$2" link set dev router up
    ip -n "$2" route add default via 10.0.0.1
    ip netns exec "router-$2" sh -c 'echo 1 >/proc/sys/net/ipv4/ip_forward'
    ip netns exec "router-$2" nft -f - <<RULES
table ip nat {
    chain out {
        type nat hook postrouting priority srcnat
        oif outside masquerade $3
    }
    chain in {
        type filter hook input priority filter
        iif outside ct state new drop
    }
    chain through {
        type filter hook forward priority filter
        iif outside ct state new drop
    }
}
RULES
}

behind 2 ann
behind 3 bob
# A symmetric NAT, which maps a different port for each destination.
behind 4 cleo random

echo ready
exec cat
