# build-packages puts this before the description of each package. Paths are relative to deploy/.
version: ${PACKAGE_VERSION}
version_schema: none
arch: ${ARCH}
section: admin
maintainer: The Muster authors <muster-hq@users.noreply.github.com>
homepage: https://github.com/muster-hq/muster
license: Apache-2.0
umask: 0o022
deb:
  compression: gzip # deb
rpm:
  compression: gzip # rpm
  buildhost: localhost
