# shellcheck shell=bash
# The commands of the demonstration of PXE. The node runs with --pxe-listen, --pxe-organization and --pxe-dhcp proxy.
export LIBVIRT_DEFAULT_URI=qemu:///system

# Most of the image is empty, and an emulated machine writes slowly.
parts=()
for n in {0..99}; do
	dd if=pool/debian.img of="pool/part-$n" bs=8M skip="$n" count=1 conv=sparse status=none
	cmp -s -n 8M "pool/part-$n" /dev/zero || parts+=("$n")
done

run muster org create acme
run muster env create Dev
run muster app create -f welcome.yaml
run muster app edit welcome --upload motd=motd --detach
run muster platform create rack --driver pxe --test

printf '\nThe installer is a stand-in that writes a prepared Debian image. A real one comes with --flavor debian.\n'
echo '{name: debian, files: [{name: installer}]}' >debian.yaml
# shellcheck disable=SC2016 # a template
run muster distribution create -f debian.yaml --setting "mirror=$(cat mirror)" --setting vmlinuzPath=/vmlinuz --setting initrdPath=/initrd \
	--setting "parts=${parts[*]}" --setting 'kernelParams=console=ttyS0 quiet installer=${_urls["installer"]}'
run muster distribution edit debian --upload installer=installer --detach
run muster host create web1 --platform rack --distribution debian --app welcome
run muster setting set mac_address 52:54:00:12:34:56 --host web1 --detach

printf '\nThe machine is an emulated one with an empty disk. Muster has no access to its hypervisor.\n'
run virsh vol-create-as default metal.img 1G
run virsh define metal.xml
run virsh start metal --paused
(await sh -c 'muster machine show web1 -o json | grep "turn the machine on"' && virsh -q resume metal) &
run muster machine provision web1 || { tail -n 40 pool/metal.log; exit 1; }
run muster host list -o wide
expect READY
run muster host inspect web1 /etc/motd
expect 'Welcome to web1 in Dev'
run grep -ao 'Muster: booting from the disk' pool/metal.log
run muster host timeline web1
