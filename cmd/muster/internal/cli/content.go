package cli

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"

	"github.com/spf13/pflag"

	"github.com/muster-hq/muster/api/client"
	"github.com/muster-hq/muster/core/site/sitedir"
	"github.com/muster-hq/muster/fsm/model/filetree"
)

// editContent returns the variant of edit that replaces the template of one of the object's files.
func (n noun) editContent() command {
	return command{
		when:  "upload",
		use:   "edit " + n.argument,
		verb:  "upload",
		waits: waitsForAll,
		flags: func(f *pflag.FlagSet) {
			f.String("upload", "",
				"replace the template of the file NAME with a local file, as `NAME=PATH`; a PATH of - reads standard input")
		},
		writes: true,
		run:    func(s *session) error { return n.uploadPart(s, "upload", "files.content.set", uploadFile) },
	}
}

// editTree returns the variant of "muster app edit" that replaces the content of a directory tree.
func (n noun) editTree() command {
	return command{
		when:  "upload-tree",
		use:   "edit " + n.argument,
		verb:  "upload",
		waits: waitsForAll,
		flags: func(f *pflag.FlagSet) {
			f.String("upload-tree", "",
				"replace the file tree NAME with a local directory, or a tar or zip archive, as `NAME=PATH`")
		},
		writes: true,
		run:    func(s *session) error { return n.uploadPart(s, "upload-tree", "trees.content.set", uploadTree) },
	}
}

// showContent returns the variant of show that prints the template of one of the object's files.
func (n noun) showContent() command {
	return command{
		when:  "download",
		raw:   true,
		flags: func(f *pflag.FlagSet) { f.String("download", "", "print the template of the file with this `NAME`") },
		run:   func(s *session) error { return n.downloadPart(s, s.text("download"), "files.content.show") },
	}
}

// showTree returns the variant of "muster app show" that prints the content of a directory tree.
func (n noun) showTree() command {
	return command{
		when: "download-tree",
		raw:  true,
		flags: func(f *pflag.FlagSet) {
			f.String("download-tree", "", "print the file tree with this `NAME` as a tar.gz archive")
		},
		run: func(s *session) error { return n.downloadPart(s, s.text("download-tree"), "trees.content.show") },
	}
}

// partOp returns an operation on a file or a tree of the object in the argument.
func (n noun) partOp(s *session, route, name string) (client.Op, error) {
	op := client.Op{Name: route}
	if routeNamed(route, "").Level != "" {
		op.Level = n.Name
	}

	err := s.fill(&op, []string{s.args[0], name})
	return op, err
}

// uploadPart sends the local file or directory that a flag names as NAME=PATH.
func (n noun) uploadPart(s *session, flag, route string, send func(*session, client.Op, string) error) error {
	name, path, _ := strings.Cut(s.text(flag), "=")
	if name == "" || path == "" {
		return usagef("--%s takes NAME=PATH, such as motd=./motd.ftl", flag)
	}

	op, err := n.partOp(s, route, name)
	if err != nil {
		return err
	}

	return command{send: func(s *session, op client.Op) error { return send(s, op, path) }}.print(s, op)
}

func (n noun) downloadPart(s *session, name, route string) error {
	op, err := n.partOp(s, route, name)
	if err != nil {
		return err
	}

	return command{raw: true}.print(s, op)
}

// uploadFile sends the file at path.
func uploadFile(s *session, op client.Op, path string) error {
	content, err := s.readInput(path)
	if err != nil {
		return err
	}

	return s.cl.Upload(s.ctx, op, filepath.Base(path), content)
}

// uploadTree sends the directory or archive at path.
func uploadTree(s *session, op client.Op, path string) error {
	tree, err := readTree(s, op, path)
	if err != nil {
		return err
	}

	s.noteWarnings(sitedir.PasswordWarnings(path, tree))
	archive, err := tree.Pack()
	if err != nil {
		return err
	}

	return s.cl.Upload(s.ctx, op, "tree.tar.gz", archive)
}

// readTree reads the directory or archive at path for the upload op. An archive is unpacked here, so that a password in
// it never reaches the server.
func readTree(s *session, op client.Op, path string) (*filetree.Tree, error) {
	if info, err := os.Stat(path); path == "-" || err != nil || !info.IsDir() {
		archive, err := s.readInput(path)
		if err != nil {
			return nil, err
		}

		return filetree.Unpack(archive)
	}

	app, err := s.cl.Direct().GetApplication(s.ctx, op.Params["org"], op.Params["app"], client.WithObfuscate(true))
	if err != nil {
		return nil, err
	}

	tree, err := sitedir.ReadWorkingCopy(path, ".", &app, op.Params["tree"])
	if err != nil {
		return nil, fmt.Errorf("%s: %w", path, err)
	}

	return tree, nil
}
