package filetree

import (
	"archive/zip"
	"bytes"
	"encoding/binary"
	"strings"
	"testing"
)

func TestZipEntriesThatShareTheirDataAreRefused(t *testing.T) {
	// These blocks unpack to nothing, so no limit on sizes would keep 10,000 entries from reading them again.
	blocks := strings.Repeat("\x00\x00\x00\xff\xff", 1000) + "\x01\x00\x00\xff\xff"
	var out bytes.Buffer
	w := zip.NewWriter(&out)
	first, _ := w.CreateRaw(&zip.FileHeader{Name: "a", Method: zip.Deflate, CompressedSize64: uint64(len(blocks))})
	_, _ = first.Write([]byte(blocks))
	_, _ = w.CreateRaw(&zip.FileHeader{Name: "b", Method: zip.Deflate, CompressedSize64: uint64(len(blocks))})
	if err := w.Close(); err != nil {
		t.Fatal(err)
	}

	const offsetField = 42 // in a header of the central directory
	archive := out.Bytes()
	binary.LittleEndian.PutUint32(archive[bytes.LastIndex(archive, []byte("PK\x01\x02"))+offsetField:], 0)
	if _, err := Unpack(archive); err == nil || !strings.Contains(err.Error(), "overlap") {
		t.Errorf("got %v, want an error about the overlap", err)
	}
}
