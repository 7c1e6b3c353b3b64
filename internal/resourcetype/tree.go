package resourcetype

import (
	"encoding/json"
	"fmt"
	"io/fs"
)

// TreeEntry is a file, directory or link in an application's tree. The manifest of a tree is the JSON list of its
// entries, sorted by path. The step of a Playbook has that manifest as its content.
type TreeEntry struct {
	Path   string      `json:"path"`             // relative, with slashes
	Mode   fs.FileMode `json:"mode"`             // permissions
	Digest string      `json:"digest,omitempty"` // digest of a file's content
	Link   string      `json:"link,omitempty"`   // target of a symbolic link, which stays inside the tree
}

// IsDir reports whether the entry is a directory.
func (e TreeEntry) IsDir() bool { return e.Digest == "" && e.Link == "" }

// IsFile reports whether the entry is a regular file.
func (e TreeEntry) IsFile() bool { return e.Digest != "" }

// ParseManifest decodes the manifest of a tree. It rejects a path that leads outside the tree.
func ParseManifest(manifest []byte) (entries []TreeEntry, err error) {
	if err := json.Unmarshal(manifest, &entries); err != nil {
		return nil, fmt.Errorf("read the list of the tree's files: %w", err)
	}

	for _, e := range entries {
		if !fs.ValidPath(e.Path) || e.Path == "." {
			return nil, fmt.Errorf("the tree has the invalid path %.200q", e.Path)
		}
	}

	return entries, nil
}

// PlaybookContents returns the digests of the files that a host needs to run a playbook from a tree.
func PlaybookContents(entries []TreeEntry) (digests []string) {
	for _, e := range entries {
		if e.IsFile() {
			digests = append(digests, e.Digest)
		}
	}

	return digests
}
