// Package vulntest builds OSV records and dumps for tests.
package vulntest

import (
	"archive/zip"
	"bytes"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/muster-hq/muster/internal/vuln"
)

// Record returns an OSV record. fields are additional members of its JSON object, or "". Each of affected has the form
// "ECOSYSTEM/PACKAGE" for an unfixed package, or "ECOSYSTEM/PACKAGE/FIXED".
func Record(id, fields string, affected ...string) string {
	var entries []string
	for _, text := range affected {
		parts := strings.Split(text, "/")
		events := `{"introduced": "0"}`
		if len(parts) > 2 {
			events += fmt.Sprintf(`, {"fixed": %q}`, parts[2])
		}

		entries = append(entries, fmt.Sprintf(
			`{"package": {"ecosystem": %q, "name": %q}, "ranges": [{"type": "ECOSYSTEM", "events": [%s]}]}`,
			parts[0], parts[1], events))
	}

	if fields != "" {
		fields += ", "
	}

	return fmt.Sprintf(`{"id": %q, %s"affected": [%s]}`, id, fields, strings.Join(entries, ", "))
}

// Critical is a member for Record with a critical CVSS vector.
const Critical = `"severity": [{"type": "CVSS_V3", "score": "CVSS:3.1/AV:N/AC:L/PR:N/UI:N/S:U/C:H/I:H/A:H"}]`

// Dump returns an all.zip with the records.
func Dump(t testing.TB, records ...string) []byte {
	t.Helper()
	var dump bytes.Buffer
	archive := zip.NewWriter(&dump)
	for i, record := range records {
		entry, err := archive.CreateHeader(&zip.FileHeader{Name: fmt.Sprint(i, ".json")})
		must(t, err)
		_, err = entry.Write([]byte(record))
		must(t, err)
	}

	must(t, archive.Close())
	return dump.Bytes()
}

// Snapshots returns the snapshots of all releases in the records.
func Snapshots(t testing.TB, downloaded time.Time, records ...string) []vuln.Snapshot {
	t.Helper()
	dump := Dump(t, records...)
	archive, err := zip.NewReader(bytes.NewReader(dump), int64(len(dump)))
	must(t, err)
	snapshots, err := vuln.Reduce(t.Context(), archive, nil)
	must(t, err)
	for i := range snapshots {
		snapshots[i].Downloaded = downloaded.UTC().Truncate(time.Second)
	}

	return snapshots
}

// Bundle returns the file that "muster vuln update --save" would make of the records.
func Bundle(t testing.TB, downloaded time.Time, records ...string) []byte {
	t.Helper()
	var bundle bytes.Buffer
	must(t, vuln.WriteBundle(&bundle, Snapshots(t, downloaded, records...)))
	return bundle.Bytes()
}

func must(t testing.TB, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}
