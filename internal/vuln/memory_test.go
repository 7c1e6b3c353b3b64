//go:build load && linux

package vuln_test

import (
	"archive/zip"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	"github.com/muster-hq/muster/internal/vuln"
	"github.com/muster-hq/muster/internal/vuln/vulntest"
)

// writeLargeDump writes a dump like Ubuntu's. Most of it is about 40 kernels in 3 releases, and lists binary packages.
func writeLargeDump(t *testing.T, path string) {
	f, err := os.Create(path)
	must(t, err)
	defer f.Close()

	var kernels []string
	for i := range 120 {
		kernels = append(kernels, fmt.Sprintf("Ubuntu:%d.04:LTS/linux-flavor%d/5.15.0-NUMBER.1", 20+2*(i%3), i/3))
	}

	kernel := strings.ReplaceAll(vulntest.Record("UBUNTU-CVE-2024-NUMBER", vulntest.Critical, kernels...), `"ranges"`,
		`"ecosystem_specific": {"binaries": [`+strings.Repeat(`{"binary_name": "linux-modules-extra"},`, 6)+`{}]}, "ranges"`)
	other := vulntest.Record("UBUNTU-CVE-2024-NUMBER", `"details": "`+strings.Repeat("text ", 400)+`"`,
		"Ubuntu:20.04:LTS/libNUMBER", "Ubuntu:22.04:LTS/libNUMBER", "Ubuntu:24.04:LTS/libNUMBER")
	archive := zip.NewWriter(f)
	for i, size := 10_000, 0; size < 800<<20; i++ {
		record := other
		if i%4 == 0 {
			record = kernel
		}

		entry, err := archive.CreateHeader(&zip.FileHeader{Name: fmt.Sprint(i, ".json")})
		must(t, err)
		n, err := entry.Write([]byte(strings.ReplaceAll(record, "NUMBER", fmt.Sprint(i))))
		must(t, err)
		size += n
	}

	must(t, archive.Close())
}

func TestLargeDumpIsReducedInLittleMemory(t *testing.T) {
	const variable = "MUSTER_TEST_DUMP"
	if path := os.Getenv(variable); path != "" {
		snapshots, err := vuln.ReadFile(t.Context(), path, nil)
		must(t, err)
		must(t, vuln.WriteBundle(io.Discard, snapshots))
		t.Logf("%d tables of %d rows and %d MiB", len(snapshots), snapshots[0].Rows, len(snapshots[0].Text)>>20)
		return
	}

	path := filepath.Join(t.TempDir(), "all.zip")
	writeLargeDump(t, path)
	cmd := exec.Command(os.Args[0], "-test.v", "-test.run=^"+t.Name()+"$")
	cmd.Env = append(os.Environ(), variable+"="+path, "GOGC=", "GOMEMLIMIT=") // as a user runs it
	out, err := cmd.CombinedOutput()
	peak := cmd.ProcessState.SysUsage().(*syscall.Rusage).Maxrss >> 10
	t.Logf("%s%d MiB of memory", out, peak)
	if err != nil || peak > 256 {
		t.Errorf("the limit is 256 MiB: %v", err)
	}
}
