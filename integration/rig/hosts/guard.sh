# Runs a command as the first process of a host, and ends the host when standard input is closed.
#
#   guard.sh LOG COMMAND...
set -eu
log=$1
shift

cgroup=$(mktemp -d "$(findmnt --first-only -nt cgroup2 -o TARGET)/raftdv-host-XXXXXX")
chmod 755 "$cgroup"

power_off() {
	echo 1 >"$cgroup/cgroup.kill"
	while grep -q 'populated 1' "$cgroup/cgroup.events"; do
		sleep 0.05
	done
	find "$cgroup" -depth -type d -delete
}
trap power_off EXIT

(
	echo $BASHPID >"$cgroup/cgroup.procs"
	exec unshare --mount --uts --ipc --pid --cgroup --fork "$@"
) </dev/null >"$log" 2>&1 &
disown

echo ready
cat
