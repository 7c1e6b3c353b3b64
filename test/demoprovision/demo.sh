# shellcheck shell=bash
# The commands of the demonstration. $1 is lxc or qemu.
export LIBVIRT_DEFAULT_URI=$1:///system

# An empty marker stays, so that a late call cannot create the machine again.
nothing_is_left() {
	[ -z "$(virsh list --all --name)$(find /var/lib/libvirt/images -name 'muster-*' ! -name '*.gone')$(muster machine list --operations -o name)" ]
}

emulated=()
[ "$1" = lxc ] || emulated=(--setting libvirt.type=qemu)

run muster org create acme
run muster env create Dev
run muster app create -f welcome.yaml
run muster app edit welcome --upload motd=motd --detach
run muster platform create lab --driver libvirt --setting "libvirt.connectUrl=$LIBVIRT_DEFAULT_URI" "${emulated[@]}" --test
run muster distribution create debian --setting image=debian.img
run muster host create web1 --platform lab --distribution debian --app welcome

run muster machine provision web1 || { muster host show web1; exit 1; }
run muster host list
expect in-sync
run muster host inspect web1 /etc/motd
expect 'Welcome to web1 in Dev'
printf '\n$ muster machine console web1 | tail -n 5\n%s\n' "$(muster machine console web1 | tail -n 5)"

run muster machine stop web1
run virsh list --all
expect 'shut off'
run muster machine start web1
await muster host inspect web1 /etc/motd
run muster machine show web1
expect RUNNING

run muster machine destroy web1 --yes
await nothing_is_left
run virsh list --all
run muster host timeline web1
