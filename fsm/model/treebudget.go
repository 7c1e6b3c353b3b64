package model

// Limits of all trees of an application together, including the trees of its playbooks.
const (
	maxTreeEntries   = 5 * MaxFiles
	maxTreePathBytes = 8 << 20
)

// TreeBudget limits what the trees of one application expand to. Validate comes too late for that, because many trees
// can share one upload, and every entry repeats its tree's name and path. The zero value is ready to use.
type TreeBudget struct{ entries, pathBytes int }

// Spend counts a tree before it is expanded. It returns a TooLarge error if the trees exceed a limit.
func (b *TreeBudget) Spend(t *Tree, entries []TreeEntry) error {
	b.entries += len(entries)
	if b.entries > maxTreeEntries {
		return Errorf(TooLarge, "the application's trees have more than %d entries together: "+
			"move some to another application", maxTreeEntries)
	}

	for _, e := range entries {
		b.pathBytes += len(t.Name) + len(t.Path) + len(e.Path) + len(e.Link)
		if b.pathBytes > maxTreePathBytes {
			return Errorf(TooLarge, "the paths in the application's trees have more than %d MiB together: "+
				"shorten them, or move some trees to another application", maxTreePathBytes>>20)
		}
	}

	return nil
}
