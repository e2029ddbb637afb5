# Assembles the file systems of a host in new namespaces, and then becomes its systemd.
#
#   init.sh NAME ROOTFS DIR [SOURCE TARGET ro|rw]...
set -eu
name=$1
rootfs=$2
dir=$3
shift 3

# /proc is still that of the machine, so this is the process ID that nsenter needs.
read -r pid _ </proc/self/stat
echo -n "$pid" >"$dir/pid"

memory=$dir/memory
mkdir "$memory"
mount -t tmpfs tmpfs "$memory"
mkdir -m 755 "$memory"/{upper,work,root}
mount -t overlay -o "lowerdir=$rootfs,upperdir=$memory/upper,workdir=$memory/work" overlay "$memory/root"
cd "$memory/root"
umask 022

while (($#)); do
	mkdir -p "./$2"
	mount --bind -o "$3" "$1" "./$2"
	shift 3
done

# Containers use overlays, which cannot be stored in another overlay.
for state in var/lib/{docker,containerd,kubelet}; do
	mkdir -p "$state"
	mount -t tmpfs -o mode=755 tmpfs "$state"
done

# Of the kernel's settings, only those of the host's own network are writable.
mount -t proc proc proc
mount --bind proc/sys/net proc/sys/net
mount --rbind proc/sys proc/sys
mount -o remount,bind,ro proc/sys
[[ ! -e proc/sysrq-trigger ]] || mount --bind /dev/null proc/sysrq-trigger
mount -t sysfs sysfs sys
mount -o remount,bind,ro sys
mount -t cgroup2 cgroup2 sys/fs/cgroup
mount -t tracefs tracefs sys/kernel/tracing
mount -o remount,bind,ro sys/kernel/tracing

# The kubelet insists on these values, so it gets files that contain them.
for setting in vm/overcommit_memory=1 vm/panic_on_oom=0 kernel/panic=10 kernel/panic_on_oops=1; do
	file=$(mktemp -p "$memory")
	echo "${setting#*=}" >"$file"
	mount --bind "$file" "proc/sys/${setting%=*}"
done

mount -t tmpfs -o mode=755 tmpfs dev
cp -a /dev/{null,zero,full,random,urandom,tty} dev
cp -a /dev/null dev/console
cp -a /dev/null dev/kmsg
mkdir dev/pts
mount -t devpts -o newinstance,ptmxmode=666 devpts dev/pts
ln -s pts/ptmx dev/ptmx

rm -f etc/{hostname,hosts,resolv.conf,machine-id}
echo "$name" >etc/hostname
echo "127.0.0.1 localhost $name" >etc/hosts
echo "nameserver 127.0.0.1" >etc/resolv.conf
tr -d - </proc/sys/kernel/random/uuid >etc/machine-id

# These units would configure the machine's kernel, or need devices.
for unit in systemd-{sysctl,binfmt,modules-load,pstore,firstboot,remount-fs}.service {getty,timers}.target \
	proc-sys-fs-binfmt_misc.automount {sys-kernel-{debug,config},dev-hugepages}.mount; do
	ln -sf /dev/null "etc/systemd/system/$unit"
done

# Docker's socket starts both services when they are needed.
rm -f etc/systemd/system/multi-user.target.wants/{docker,containerd}.service

mkdir machine
pivot_root . machine
hash -r
umount --lazy /machine
mount --make-rshared /
exec setpriv --bounding-set=-sys_module,-sys_time,-sys_boot env -i container=other /sbin/init
