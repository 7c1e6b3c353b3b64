package pxe_test

import (
	"bytes"
	"io"
	"net/netip"
	"strings"
	"testing"

	"github.com/kdomanski/iso9660"

	"github.com/muster-hq/muster/drivers/pxe"
)

func isoWith(t testing.TB, name, content string) []byte {
	var image bytes.Buffer
	w, err := iso9660.NewWriter()
	if err == nil {
		defer func() { _ = w.Cleanup() }()
		err = w.AddFile(strings.NewReader(content), name)
	}

	if err == nil {
		err = w.WriteTo(&image, "test")
	}

	if err != nil {
		t.Fatal(err)
	}

	return bytes.ReplaceAll(image.Bytes(), []byte(name), []byte(strings.ToUpper(name)))
}

func twoServices() []netip.AddrPort {
	return []netip.AddrPort{netip.MustParseAddrPort("10.0.0.5:8069"), netip.MustParseAddrPort("10.0.0.6:8069")}
}

func TestISOGetsACommandLineWithAllServices(t *testing.T) {
	t.Parallel()
	image := isoWith(t, "isolinux.cfg", "KERNEL ipxe.krn")
	if err := pxe.PatchISO(image, twoServices()); err != nil {
		t.Fatal(err)
	}

	opened, _ := iso9660.OpenImage(bytes.NewReader(image))
	root, _ := opened.RootDir()
	files, err := root.GetChildren()
	if err != nil {
		t.Fatal(err)
	}

	const want = "KERNEL ipxe.krn\n APPEND dhcp && chain http://10.0.0.5:8069/boot.ipxe || chain http://10.0.0.6:8069/boot.ipxe\n"
	if got, _ := io.ReadAll(files[0].Reader()); string(got) != want {
		t.Errorf("the configuration is %q", got)
	}

	for _, other := range [][]byte{
		nil, image[:40000], isoWith(t, "grub.cfg", "menu"), isoWith(t, "isolinux.cfg", strings.Repeat("#", 2000)),
	} {
		if pxe.PatchISO(other, twoServices()) == nil {
			t.Errorf("an unfit image of %d bytes was accepted", len(other))
		}
	}
}

func FuzzPatchISO(f *testing.F) {
	f.Add(isoWith(f, "isolinux.cfg", "KERNEL ipxe.krn"))
	f.Fuzz(func(t *testing.T, image []byte) {
		patched := bytes.Clone(image)
		if pxe.PatchISO(patched, twoServices()) != nil && !bytes.Equal(image, patched) {
			t.Error("a refused image was changed")
		}
	})
}
