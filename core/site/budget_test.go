package site

import (
	"context"
	"errors"
	"testing"

	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/model/filetree"
)

func TestTreesAreNotBuiltAfterTheClientHasLeft(t *testing.T) {
	ctx, cancel := context.WithCancel(t.Context())
	cancel()

	entries := []model.TreeEntry{{Path: "implied/directory"}}
	first := &Object{Trees: map[string]*filetree.Tree{"t": {Entries: entries}}}
	second := &Object{Trees: map[string]*filetree.Tree{"t": {Entries: entries}}}
	_, err := fillContents(&budget{ctx: ctx}, []*Object{first, second}, Contents{}, nil)
	if built := second.Trees["t"].Entries; !errors.Is(err, context.Canceled) || len(built) != 1 {
		t.Errorf("got %v, and the second tree has the entries %v", err, built)
	}
}

func TestDigestOfOperationsDependsOnTheirFiles(t *testing.T) {
	digest := func(name, content string) string {
		return Digest([]Operation{{Files: map[string][]byte{name: []byte(content)}}})
	}

	if original := digest("a", "1"); original == digest("a", "2") || original == digest("b", "1") {
		t.Error("other files have the same digest, so an approval would cover them")
	}
}

func TestObjectsAreNotComparedAfterTheClientHasLeft(t *testing.T) {
	req, _ := model.Decode[model.SiteRequest]([]byte(`{"objects": [{"type": "organization"}]}`))
	local, _, err := decodeRequest("acme", req)
	if err != nil {
		t.Fatal(err)
	}

	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	c := &Comparison{budget: &budget{ctx: ctx}}
	c.compare(local, &Tree{})
	if err := c.budget.spendOnDifferences(c.differences); !errors.Is(err, context.Canceled) || len(c.differences) > 0 {
		t.Errorf("got %v and %d differences", err, len(c.differences))
	}
}
