package files

import (
	"bytes"
	"context"
	"crypto/sha256"
	"encoding/hex"
	"encoding/json"
	"slices"
	"strings"
	"unicode/utf8"

	"github.com/aymanbagabas/go-udiff/lcs"

	"github.com/muster-hq/muster/agent/resource"
)

// maxCounted is the size in bytes up to which the lines of a file are compared.
const maxCounted = 1 << 20

// Explain implements resource.Explainer. If the content of a text file differs, it adds two counts to observed:
// "linesAdded" for lines that only the machine's file has, and "linesRemoved" for lines that the file lacks. It adds
// nothing for large or binary files.
func (c *Type) Explain(ctx context.Context, id string, raw json.RawMessage, observed resource.State) {
	if observed["content"] == nil {
		return
	}

	i, err := c.sys.Lstat(id)
	if err != nil || i.Size > maxCounted {
		return
	}

	found, err := c.ReadContent(ctx, id, 0, int(i.Size))
	sum := sha256.Sum256(found.Data)
	if err != nil || observed["content"] != "sha256:"+hex.EncodeToString(sum[:]) || !isText(found.Data) {
		return // it is binary, or was replaced since the check
	}

	w, wanted, err := parse(id, raw)
	if err != nil {
		return
	}

	if wanted == nil && c.contents != nil {
		wanted, err = c.contents(w.Digest)
	}

	if err != nil || wanted == nil || len(wanted) > maxCounted || !isText(wanted) {
		return
	}

	added := 0
	removed := 0
	for _, d := range lcs.DiffLines(lines(wanted), lines(found.Data)) {
		added = added + d.ReplEnd - d.ReplStart
		removed = removed + d.End - d.Start
	}

	observed["linesAdded"] = added
	observed["linesRemoved"] = removed
}

func lines(content []byte) []string { return slices.Collect(strings.Lines(string(content))) }

func isText(content []byte) bool { return utf8.Valid(content) && bytes.IndexByte(content, 0) < 0 }
