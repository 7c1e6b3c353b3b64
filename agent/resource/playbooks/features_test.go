package playbooks_test

import (
	"flag"
	"fmt"
	"os"
	"strings"
	"testing"

	"go.yaml.in/yaml/v3"
)

//go:generate go test -vet=off -count=1 -run TestFeaturesPageIsInSync . -update

var update = flag.Bool("update", false, "rewrite the page of Ansible's features")

const (
	featuresPage = "../../../docs/reference/ansible-features.md"
	casesDir     = "../../../test/machine/testdata/ansible/"
)

const featuresLayout = `<!-- Generated from agent/resource/playbooks/testdata/features.yaml: go generate ./agent/... -->

# Ansible features

This page lists how each feature of Ansible behaves in a [playbook that Muster runs](ansible.md).

Tests compare most of them with a controller. These are untested: become_method, become_flags, gather_timeout, timeout,
collections, diff and shell plugins, and the refusals of synchronize, max_fail_percentage and delegate_facts.

## Refused

| The playbook uses | What to do |
|---|---|
%s
## Irrelevant

| Feature | Why |
|---|---|
%s
## The same as on a controller

%s`

// feature is a group of Ansible's features, with the cases of the differential test that use them.
type feature struct {
	What, Note string
	Cases      []string
}

// readFeatures returns the features by their class.
func readFeatures(t *testing.T) (classes map[string][]feature) {
	t.Helper()
	text, err := os.ReadFile("testdata/features.yaml")
	if err != nil {
		t.Fatal(err)
	}

	if err := yaml.Unmarshal(text, &classes); err != nil {
		t.Fatal(err)
	}

	return classes
}

func TestFeaturesHaveCasesOfTheirClass(t *testing.T) {
	for class, features := range readFeatures(t) {
		for _, f := range features {
			for _, name := range f.Cases {
				text, err := os.ReadFile(casesDir + name + ".txtar")
				if !strings.Contains(string(text), "\nexpect: "+class+"\n") {
					t.Errorf("the case %s does not expect %q (%v)", name, class, err)
				}
			}
		}
	}
}

func TestFeaturesPageIsInSync(t *testing.T) {
	lines := map[string]string{}
	for class, features := range readFeatures(t) {
		for _, f := range features {
			if f.Note == "" {
				lines[class] += "* " + f.What + "\n"
			} else {
				lines[class] += "| " + f.What + " | " + f.Note + " |\n"
			}
		}
	}

	want := fmt.Sprintf(featuresLayout, lines["refused"], lines["irrelevant"], lines["same"])
	if *update {
		if err := os.WriteFile(featuresPage, []byte(want), 0o644); err != nil {
			t.Fatal(err)
		}
	}

	if got, _ := os.ReadFile(featuresPage); string(got) != want {
		t.Error("the page is out of date: run go generate ./agent/...")
	}
}
