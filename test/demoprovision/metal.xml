<!-- It stands for a physical machine: Muster knows only its MAC address. It always tries the network first. -->
<domain type='qemu'>
  <name>metal</name>
  <memory unit='MiB'>512</memory>
  <os><type>hvm</type><boot dev='network'/><boot dev='hd'/><bios useserial='yes'/></os>
  <features><acpi/></features>
  <devices>
    <disk type='file'><driver type='raw' cache='unsafe'/><source file='/var/lib/libvirt/images/metal.img'/><target dev='vda' bus='virtio'/></disk>
    <interface type='network'><source network='default'/><mac address='52:54:00:12:34:56'/><model type='virtio'/></interface>
    <serial type='file'><source path='/var/lib/libvirt/images/metal.log' append='on'/></serial>
    <rng model='virtio'><backend model='random'>/dev/urandom</backend></rng>
  </devices>
</domain>
