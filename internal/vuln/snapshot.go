package vuln

import (
	"archive/zip"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"slices"
	"strings"
	"time"
)

// Snapshot is the table of one release as it was downloaded.
type Snapshot struct {
	Release    Release   `json:"-"`
	Downloaded time.Time `json:"downloaded"`
	Modified   time.Time `json:"modified,omitzero"` // of the newest record in the dump
	ETag       string    `json:"-"`                 // of the dump

	Text []byte `json:"-"` // for Table.UnmarshalBinary
	Rows int    `json:"-"`
}

// A bundle is a zip file with an entry for each snapshot, whose comment has the snapshot's times.
const (
	tableSuffix    = ".table"
	maxBundleBytes = 4 * MaxTableBytes // after decompression
	maxTables      = 100
)

// WriteBundle writes snapshots as one file, which can be saved or sent to the server.
func WriteBundle(w io.Writer, snapshots []Snapshot) error {
	archive := zip.NewWriter(w)
	for _, s := range snapshots {
		times, err := json.Marshal(s)
		if err != nil {
			return err
		}

		entry, err := archive.CreateHeader(&zip.FileHeader{
			Name:     strings.ReplaceAll(string(s.Release), ":", "-") + tableSuffix,
			Comment:  string(times),
			Method:   zip.Deflate,
			Modified: s.Downloaded,
		})
		if err != nil {
			return err
		}

		if _, err := entry.Write(s.Text); err != nil {
			return err
		}
	}

	return archive.Close()
}

func openZip(r io.ReaderAt, size int64) (*zip.Reader, error) {
	archive, err := zip.NewReader(r, size)
	if err != nil {
		return nil, fmt.Errorf("it is truncated, or is not a zip file: %w", err)
	}

	return archive, nil
}

func isBundle(archive *zip.Reader) bool {
	return len(archive.File) > 0 && strings.HasSuffix(archive.File[0].Name, tableSuffix)
}

// IsBundle reports whether WriteBundle has written the file at a path.
func IsBundle(path string) bool {
	archive, err := zip.OpenReader(path)
	if err != nil {
		return false
	}

	defer archive.Close()
	return isBundle(&archive.Reader)
}

// ReadBundle reads and validates what WriteBundle has written.
func ReadBundle(r io.ReaderAt, size int64) ([]Snapshot, error) {
	archive, err := openZip(r, size)
	if err != nil {
		return nil, err
	}

	if !isBundle(archive) {
		return nil, errors.New("it was not written by muster vuln update --save")
	}

	return readBundle(archive)
}

func readBundle(archive *zip.Reader) (snapshots []Snapshot, err error) {
	if len(archive.File) > maxTables {
		return nil, fmt.Errorf("it has more than %d tables", maxTables)
	}

	room := uint64(maxBundleBytes)
	for _, file := range archive.File {
		// Package zip reads no more than the declared size.
		if file.UncompressedSize64 > min(room, MaxTableBytes) {
			return nil, errors.New("its tables are too large: save fewer releases in one file")
		}

		room -= file.UncompressedSize64
		s, err := readSnapshot(file)
		if err != nil {
			return nil, fmt.Errorf("read %.80q: %w", file.Name, err)
		}

		if slices.ContainsFunc(snapshots, func(other Snapshot) bool { return other.Release == s.Release }) {
			return nil, fmt.Errorf("it has two tables for %s", s.Release)
		}

		snapshots = append(snapshots, s)
	}

	return snapshots, nil
}

func readSnapshot(file *zip.File) (s Snapshot, err error) {
	if json.Unmarshal([]byte(file.Comment), &s) != nil || s.Downloaded.IsZero() {
		return s, errors.New("it lacks the time of its download")
	}

	content, err := file.Open()
	if err != nil {
		return s, err
	}

	defer content.Close()

	if s.Text, err = io.ReadAll(content); err != nil {
		return s, err
	}

	var table Table
	err = table.UnmarshalBinary(s.Text)
	s.Release = table.Release
	s.Rows = table.Rows
	return s, err
}

// ReadFile returns the snapshots in a bundle or in a dump of OSV. If wanted is not empty, it returns only those
// releases. A dump doesn't say when it was downloaded, so the time of the file counts.
func ReadFile(ctx context.Context, path string, wanted []Release) ([]Snapshot, error) {
	f, err := os.Open(path)
	if err != nil {
		return nil, err
	}

	defer f.Close()

	snapshots, err := readFile(ctx, f, wanted)
	if err != nil {
		return nil, fmt.Errorf("%s: %w", path, err)
	}

	return snapshots, nil
}

func readFile(ctx context.Context, f *os.File, wanted []Release) ([]Snapshot, error) {
	info, err := f.Stat()
	if err != nil {
		return nil, err
	}

	archive, err := openZip(f, info.Size())
	if err != nil {
		return nil, err
	}

	if isBundle(archive) {
		snapshots, err := readBundle(archive)
		isUnwanted := func(s Snapshot) bool { return len(wanted) > 0 && !slices.Contains(wanted, s.Release) }
		return slices.DeleteFunc(snapshots, isUnwanted), err
	}

	snapshots, err := Reduce(ctx, archive, wanted)
	for i := range snapshots {
		snapshots[i].Downloaded = info.ModTime().UTC().Truncate(time.Second)
	}

	return snapshots, err
}

// Missing returns the releases that have no snapshot.
func Missing(releases []Release, snapshots []Snapshot) []Release {
	return slices.DeleteFunc(slices.Clone(releases), func(r Release) bool {
		return slices.ContainsFunc(snapshots, func(s Snapshot) bool { return s.Release == r })
	})
}

// MaxAge is the age from which advisories no longer show that a host is not affected.
const MaxAge = 7 * 24 * time.Hour

// Age returns the age of advisories in words, such as "3 hours".
func Age(d time.Duration) string {
	const day = 24 * time.Hour
	switch {
	case d < 2*time.Hour:
		return "less than 2 hours"
	case d < 2*day:
		return fmt.Sprintf("%d hours", d/time.Hour)
	}

	return fmt.Sprintf("%d days", d/day)
}
