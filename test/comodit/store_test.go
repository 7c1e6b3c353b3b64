//go:build lab

package comodit

import (
	"os"
	"path/filepath"
	"testing"

	"github.com/muster-hq/muster/internal/testenv"
	"github.com/muster-hq/muster/library"
)

// goldenStore returns commands that list the store, and purchase nginx. The editor leaves the client's document as it
// is.
func goldenStore() []golden {
	id := library.Application{Name: "nginx"}.ID()
	swapEditor := golden{do: func(c *comodit) {
		editor := filepath.Join(c.home, "editor")
		if os.Rename(editor+".kept", editor) == nil {
			return
		}

		if os.Rename(editor, editor+".kept") != nil ||
			os.WriteFile(editor, []byte("#!/bin/sh\ntouch -d @1 \"$1\"\n"), 0o700) != nil { //nolint:gosec // a program
			c.t.Fatal("the editor cannot be replaced")
		}
	}}

	return []golden{
		{
			line: `app-store|list|--with-org`,
			want: id + " - nginx - Muster",
		}, {line: `app-store|show|` + id, want: "Name: nginx"},
		swapEditor, {line: `app-store|purchase|` + id + `|acme`}, swapEditor,
		{line: `applications|show|acme|nginx`, want: "Purchased: True (can pull: False)"},
		{line: `applications|delete|acme|nginx|--force`},
	}
}

func TestPublishedClientPurchasesFromTheStore(t *testing.T) {
	dir := testenv.PublishedClient(t)
	n, password := devProcess(t)
	n.do(password, "org", "create", "acme")
	newComodit(t, dir, n.api, password).play(goldenStore())
}
