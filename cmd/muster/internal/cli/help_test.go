package cli

import (
	"bytes"
	"io"
	"strings"
	"testing"
)

func TestHelpTopicsShowTheirExamples(t *testing.T) {
	t.Parallel()
	for _, topic := range helpTopics() {
		var b bytes.Buffer
		root := Root("dev", func(string) string { return "" })
		root.SetOut(&b)
		root.SetArgs([]string{"help", topic.Name()})
		if err := root.ExecuteContext(t.Context()); err != nil || !strings.Contains(b.String(), topic.Long) ||
			!strings.Contains(b.String(), topic.Example) {
			t.Errorf("muster help %s: %v\n%s", topic.Name(), err, &b)
		}
	}
}

func TestHelpOfUnknownTopicFails(t *testing.T) {
	t.Parallel()
	for _, c := range []struct {
		args []string
		code int
	}{
		{[]string{"help", "outputs"}, exitUsage},
		{[]string{"help", "host", "nothing"}, exitUsage},
		{[]string{"help", "host", "list"}, exitDone},
		{[]string{"help"}, exitDone},
	} {
		root := Root("dev", func(string) string { return "" })
		root.SetOut(io.Discard)
		root.SetArgs(c.args)
		if err := root.ExecuteContext(t.Context()); exitStatus(err) != c.code {
			t.Errorf("muster %s: %v, want exit %d", strings.Join(c.args, " "), err, c.code)
		}
	}
}
