# enter.sh DIR AGENT TEST ARG...: run a test binary on an overlay of the root directory. It needs namespaces of its own.
set -e
dir=$1 agent=$2 test=$3
shift 3
root=$dir/root
mount -t tmpfs tmpfs "$dir"
mkdir "$dir/upper" "$dir/work" "$root"
mount -t overlay -o "lowerdir=${MUSTER_MANAGERS_ROOT:-/},upperdir=$dir/upper,workdir=$dir/work" overlay "$root"
mount -t proc proc "$root/proc"
mount --rbind /dev "$root/dev"
for empty in run srv root tmp; do
	mount -t tmpfs -o mode=755 tmpfs "$root/$empty"
done
chmod 1777 "$root/tmp"
cp -r testdata "$root/srv"
cp "$test" "$root/srv/test"
cp "$agent" "$root/usr/local/bin"
[ -z "$MUSTER_APK" ] || cp "$MUSTER_APK" "$root/usr/local/bin/apk"
ip link set lo up
chroot "$root" /srv/test "$@"
