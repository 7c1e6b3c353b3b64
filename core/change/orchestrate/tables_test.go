package orchestrate_test

import (
	"os"
	"regexp"
	"testing"
)

// A table that is defined by state.Define itself could omit whether its rows are secret.
func TestTablesDeclareHowTheyAreStored(t *testing.T) {
	t.Parallel()
	source, err := os.ReadFile("tables.go")
	if err != nil {
		t.Fatal(err)
	}

	for _, m := range regexp.MustCompile(`state\.Define\[model\.(\w+)`).FindAllStringSubmatch(string(source), -1) {
		t.Errorf("the table of %s does not declare how its rows are stored: use define, internal, ofOrganization or objects",
			m[1])
	}
}
