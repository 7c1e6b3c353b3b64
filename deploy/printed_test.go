package deploy_test

import (
	"os"
	"slices"
	"strings"
	"testing"

	"github.com/muster-hq/muster/test/pages"
)

// Lab tests start both the files and what the pages print.
func TestDocumentationPrintsTheFiles(t *testing.T) {
	blocks := pages.Written(t, "..")
	for _, file := range []string{"rabbitmq/rabbitmq.conf", "rabbitmq/policies.sh"} {
		text, err := os.ReadFile(file)
		if err != nil {
			t.Fatal(err)
		}

		want := strings.TrimPrefix(string(text), "#!/bin/sh -e\n")
		if !slices.ContainsFunc(blocks, func(b pages.Block) bool { return b.Text == want }) {
			t.Errorf("no page prints deploy/%s as it is: copy it into its code block in docs/integrations", file)
		}
	}
}
