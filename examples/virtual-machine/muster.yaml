# muster apply creates a VM that serves a page. Start the server on the hypervisor, with --platform-allow local.
site: virtual-machine
platforms:
  kvm:
    driver: libvirt
    settings: {libvirt.connectUrl: "qemu:///system"}
distributions:
  debian:
    flavor: cloud-init
    settings: {image: debian.qcow2} # a cloud image in the storage pool, or a URL with image.checksum
environments:
  Prod: {}
applications:
  page:
    packages: [nginx]
    files:
      - {path: /var/www/html/index.html, content: "Hello from ${_host.name}\n"}
    services: [nginx]
roles:
  web: {hosts: role=web, applications: [page]}
hosts:
  Prod/web1: {machine: true, platform: kvm, distribution: debian, labels: {role: web}}
