description: Virtual machines on the node's own libvirt; needs muster server --platform-allow local
driver: {className: com.guardis.cortex.server.driver.LibvirtDriver}
files: [{name: libvirt.domain.fmt}, {name: libvirt.disk.fmt}]
settings:
  libvirt.connectUrl: qemu:///system
  vm_memory: 2048
  vm_nvirtcpus: 2
