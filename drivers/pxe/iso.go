package pxe

import (
	"bytes"
	"encoding/binary"
	"errors"
	"net/netip"
	"strings"

	"github.com/muster-hq/muster/internal/slicesx"
)

// ISOFile is iPXE's CD image.
const ISOFile = "ipxe.iso"

// Sizes and offsets of ISO 9660, in bytes.
const (
	sector       = 2048
	rootRecord   = 16*sector + 156
	recordExtent = 2  // in sectors
	recordSize   = 10 // little-endian, then big-endian
	recordName   = 33
)

// PatchISO modifies iPXE's CD image in place, so that a BIOS machine boots from the first of services that responds,
// regardless of the boot file that DHCP names. It appends an iPXE command line to the ISOLINUX configuration file,
// using the spare bytes in that file's sector so that nothing has to move. It returns an error if the image has no such
// file or the line does not fit.
func PatchISO(image []byte, services []netip.AddrPort) error {
	invalid := errors.New(ISOFile + " is not iPXE's CD image with ISOLINUX")
	root, size, ok := extentOf(image, rootRecord)
	nameOffset := bytes.Index(image[root:root+size], []byte("ISOLINUX.CFG;1"))
	if !ok || nameOffset < recordName {
		return invalid
	}

	record := root + nameOffset - recordName
	config, size, ok := extentOf(image, record)
	chains := slicesx.Map(services, func(service netip.AddrPort) string { return "chain " + ScriptURL(service) })

	line := "\n APPEND dhcp && " + strings.Join(chains, " || ") + "\n"
	if !ok || size == 0 || size+len(line) > sector || config+sector > len(image) {
		return invalid
	}

	size += copy(image[config+size:], line)
	binary.LittleEndian.PutUint32(image[record+recordSize:], uint32(size))
	binary.BigEndian.PutUint32(image[record+recordSize+4:], uint32(size))
	return nil
}

// extentOf returns where the content of a directory record is, and whether that is within the image.
func extentOf(image []byte, record int) (offset, size int, ok bool) {
	if record+recordName > len(image) {
		return 0, 0, false
	}

	start := int64(binary.LittleEndian.Uint32(image[record+recordExtent:])) * sector
	n := int64(binary.LittleEndian.Uint32(image[record+recordSize:]))
	if start+n > int64(len(image)) {
		return 0, 0, false
	}

	return int(start), int(n), true
}
