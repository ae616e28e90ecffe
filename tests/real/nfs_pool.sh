# Starts a pool in mode lock on this machine's NFS server. Its two members mount the state as /a and /b.
# Each has a network namespace and a host name for its mounts, and so is a client of its own.
# The mounts cache for ten minutes instead of one, so that slow commands do not hide an old name.
counts=$(echo {3,4.2}/{alone/count,state/count,state/deep/down/count})
for count in $counts; do
    mkdir -p "/export/${count%/*}"
    echo 0 > "/export/$count"
done
echo '/export 10.1.0.0/16(rw,sync,no_root_squash,no_subtree_check,fsid=1)' > /etc/exports
systemctl start nfs-server

# The program counts its runs. It saves by renaming, and keeps the previous file, as Slurm does.
cat > /root/count <<'END'
cd "$1"
shift
save() {
    for file; do
        read -r count < "$file"
        echo $((count + 1)) > "$file.new"
        mv --backup=numbered "$file.new" "$file"
    done
    cat "$@"
}
trap 'save "$@"; exit' TERM
echo $(cat "$@") >> /root/counts
sleep infinity & wait
END

number=0
for name in a b; do
    number=$((number + 1))
    ip netns add $name
    ip link add to-$name up type veth peer name eth0 netns $name
    ip address add 10.1.$number.1/24 dev to-$name
    ip -n $name address add 10.1.$number.2/24 dev eth0
    ip -n $name link set eth0 up
    for version in 3 4.2; do
        mkdir -p /$name/$version
        nsenter --net=/run/netns/$name unshare --uts sh -ec "hostname $name
            mount -t nfs -o vers=$version,sync,nolock,actimeo=600 10.1.$number.1:/export/$version /$name/$version"
    done
    cat > /root/$name.conf <<END
HAD_LIST = 127.0.0.1:5001, 127.0.0.1:5002
HAD_MEMBER = 127.0.0.1:500$number
HAD_STATE_DIR = /var/lib/$name
HAD_HTTP_ADDRESS = off
HAD_ARBITRATION = lock
HAD_LOCK_FILE = /$name/4.2/lock
STATE_FILE = $(echo /$name/{3,4.2}/{alone/count,state})
HAD_CONTROLLEE = COUNT
COUNT = /bin/sh
COUNT_ARGS = /root/count /$name $counts
$(grep -E '^HAD_(LEASE|HEARTBEAT)' /etc/hadelect/hadelect.conf)
END
    systemd-run --unit=count-$name --property=KillMode=mixed --setenv=HADELECT_CONFIG=/root/$name.conf hadelect had
done
