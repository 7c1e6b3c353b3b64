package vuln_test

import (
	"archive/zip"
	"bytes"
	"errors"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/muster-hq/muster/internal/vuln"
	"github.com/muster-hq/muster/internal/vuln/vulntest"
)

func someRecords() []string {
	return []string{
		vulntest.Record("DEBIAN-CVE-2024-0001", `"details": "one\n\ttwo", "modified": "2024-07-01T00:00:00Z"`,
			"Debian:12/tls/2", "Debian:13/tls/4"),
		vulntest.Record("DSA-1-1", `"upstream": ["CVE-2024-0001"]`, "Debian:12/tls/2"),
		vulntest.Record("RLSA-2024:1", `"summary": "Low: web:1 update"`, "Rocky Linux:9/tls/2-1.module+el9.1.0+1+a"),
	}
}

func TestTableDoesNotDependOnTheOrderOfTheDump(t *testing.T) {
	t.Parallel()
	records := someRecords()
	first := vulntest.Snapshots(t, time.Now(), records...)
	slices.Reverse(records)
	second := vulntest.Snapshots(t, time.Now().Add(time.Hour), records...)
	if len(first) != 3 || !bytes.Equal(first[0].Text, second[0].Text) || decode(t, first[0]).Rows != first[0].Rows {
		t.Errorf("got\n%s\nand\n%s", first[0].Text, second[0].Text)
	}
}

func TestDamagedFilesAreRefused(t *testing.T) {
	t.Parallel()
	downloaded := time.Date(2024, 7, 2, 0, 0, 0, 0, time.UTC)
	bundle := vulntest.Bundle(t, downloaded, someRecords()...)
	dump := vulntest.Dump(t, someRecords()...)
	read := func(content []byte) ([]vuln.Snapshot, error) {
		path := filepath.Join(t.TempDir(), "file")
		must(t, os.WriteFile(path, content, 0o600))
		return vuln.ReadFile(t.Context(), path, []vuln.Release{"debian:13"})
	}

	if got, err := read(bundle); err != nil || len(got) != 1 || !got[0].Downloaded.Equal(downloaded) || got[0].Rows != 1 {
		t.Errorf("the intact bundle has %+v: %v", got, err)
	}

	flipped := slices.Clone(bundle)
	flipped[80] ^= 1
	for name, content := range map[string][]byte{
		"truncated bundle": bundle[:len(bundle)-30],
		"truncated dump":   dump[:len(dump)/2],
		"damaged bundle":   flipped,
		"damaged dump":     bytes.Replace(dump, []byte(`"fixed": "4"`), []byte(`"fixed": "1"`), 1),
		"invalid record":   vulntest.Dump(t, append(someRecords(), `{"id": "CVE-2024-0002", "affected": [`)...),
	} {
		if _, err := read(content); err == nil {
			t.Errorf("the %s was accepted", name)
		}
	}
}

func TestDownloadIsConditionalAndLeavesNoFile(t *testing.T) {
	t.Parallel()
	dump := vulntest.Dump(t, someRecords()...)
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, req *http.Request) {
		if req.URL.Path != "/s3cret/Rocky Linux/all.zip" {
			http.NotFound(w, req)
			return
		}

		w.Header().Set("ETag", `"1"`)
		http.ServeContent(w, req, "", time.Time{}, bytes.NewReader(dump))
	}))

	mirror := vuln.Mirror{URL: server.URL + "/s3cret/", Dir: t.TempDir()}
	rocky := []vuln.Release{"rocky:9"}
	got, err := mirror.Download(t.Context(), rocky, "")
	if err != nil || len(got) != 1 || got[0].ETag != `"1"` || time.Since(got[0].Downloaded) > time.Minute {
		t.Fatalf("got %+v: %v", got, err)
	}

	if _, err := mirror.Download(t.Context(), rocky, got[0].ETag); !errors.Is(err, vuln.ErrNotModified) {
		t.Errorf("the second download returned %v", err)
	}

	expectError := func(releases []vuln.Release, want string) {
		t.Helper()
		_, err := mirror.Download(t.Context(), releases, "")
		if err == nil || !strings.Contains(err.Error(), want) || strings.Contains(err.Error(), "s3cret") {
			t.Errorf("got the error %v, want %q", err, want)
		}
	}

	expectError([]vuln.Release{"debian:12"}, "status 404")
	mirror.MaxBytes = 100
	expectError(rocky, "room for only")
	server.Close()
	expectError(rocky, "refused")
	if files, _ := os.ReadDir(mirror.Dir); len(files) > 0 {
		t.Errorf("%s was left behind", files[0].Name())
	}
}

func TestOnlySupportedSystemsHaveARelease(t *testing.T) {
	t.Parallel()
	for system, want := range map[string]vuln.Release{
		"debian 12": "debian:12", "ubuntu 24.04": "ubuntu:24.04", "almalinux 9.4": "almalinux:9", "rocky 10.0": "rocky:10",
		"alpine 3.20.3": "alpine:3.20", "alpine 3.21.0_alpha20240807": "", "debian ": "", "raspbian 12": "", "ubuntu 24": "",
	} {
		id, version, _ := strings.Cut(system, " ")
		if got, _ := vuln.ReleaseOf(id, version); got != want {
			t.Errorf("%s has the release %q, want %q", system, got, want)
		}
	}
}

func FuzzRecord(f *testing.F) {
	for _, record := range someRecords() {
		f.Add(record, "1:1.0-1")
	}

	f.Fuzz(func(t *testing.T, record, version string) {
		dump := vulntest.Dump(t, record)
		archive, err := zip.NewReader(bytes.NewReader(dump), int64(len(dump)))
		must(t, err)
		snapshots, _ := vuln.Reduce(t.Context(), archive, nil)
		for _, s := range snapshots {
			statesOf(assess(decode(t, s), installed("tls x"+version)))
		}
	})
}

func FuzzTableAndBundle(f *testing.F) {
	f.Add(vulntest.Bundle(f, time.Now(), someRecords()...))
	f.Add(vulntest.Snapshots(f, time.Now(), someRecords()...)[0].Text)
	f.Fuzz(func(_ *testing.T, data []byte) {
		_, _ = vuln.ReadBundle(bytes.NewReader(data), int64(len(data)))
		if table := new(vuln.Table); table.UnmarshalBinary(data) == nil {
			a := assess(table, installed("tls 1"))
			statesOf(a)
			cvesOf(a)
		}
	})
}
