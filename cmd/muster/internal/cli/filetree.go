package cli

import (
	"fmt"
	"os"

	"github.com/muster-hq/muster/api/client"
	"github.com/muster-hq/muster/fsm/model/filetree"
)

// treeCommand returns the commands for the contents of an application's trees.
func treeCommand() command {
	return command{
		use:   "tree",
		short: "Directory trees of an application: many files as one resource",
		long: `A tree is a directory with everything in it. Declare it in the application, and then upload its
content:

  trees:
    - {name: site, path: /var/www/site, owner: www-data, templates: ["*.conf"]}

Files that match templates are rendered. All others are written as they are.`,
		example: "  muster application tree upload site ./public --application web --wait\n" +
			"  muster application tree download site site.tar.gz --application web",
		sub: []command{
			{
				use:   "upload TREE PATH",
				short: "Replace a tree's content by a directory, or a tar, tar.gz or zip archive (- reads standard input)",
				long: `Replace the content of a tree by a directory, or by a tar, tar.gz or zip archive (- reads
standard input).

Hosts get the files that changed, and lose those that left the tree. Modes and empty directories are kept, and .git is
skipped. Links and devices are refused.`,
				example: "  muster application tree upload site ./public --application web --dry-run\n" +
					"  muster application tree upload site site.zip --application web --wait",
				route: "trees.content.set",
				extra: 1,
				send:  uploadTree,
				waits: waitsForAll,
			},
			{
				use:     "download TREE PATH",
				short:   "Write a tree's content to a tar.gz archive (- writes standard output)",
				example: "  muster application tree download site site.tar.gz --application web",
				route:   "trees.content.show",
				extra:   1,
				raw:     true,
				send:    download,
			},
		},
	}
}

// uploadTree sends the directory or archive in the last argument.
func uploadTree(s *session, op client.Op) error {
	path := s.args[len(s.args)-1]
	if info, err := os.Stat(path); path == "-" || err != nil || !info.IsDir() {
		return upload(s, op)
	}

	tree, err := filetree.Read(os.DirFS(path), ".")
	if err != nil {
		return fmt.Errorf("%s: %w", path, err)
	}

	archive, err := tree.Pack()
	if err != nil {
		return err
	}

	return s.cl.Upload(s.ctx, op, "tree.tar.gz", archive)
}
