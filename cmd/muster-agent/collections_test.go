package main

import (
	"slices"
	"testing"

	"github.com/muster-hq/muster/agent/resource"
	"github.com/muster-hq/muster/internal/collection"
)

func TestAgentHasEveryDefinedCollection(t *testing.T) {
	all, closeAll, err := collections(t.TempDir(), t.TempDir(), "", nil)
	if err != nil {
		t.Fatal(err)
	}
	defer closeAll()
	for _, d := range collection.List() {
		if !slices.ContainsFunc(all, func(c resource.Collection) bool { return c.Name() == d.Name }) {
			t.Errorf("the API accepts %s, but the agent lacks the collection", d.Name)
		}
	}
}
