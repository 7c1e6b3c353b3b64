package workflow

import (
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
	"github.com/muster-hq/muster/internal/selector"
)

// CheckDeclared returns the Invalid error with which creating a site's workflow would fail, whoever creates it and
// whenever they do. It needs no transaction.
func CheckDeclared(r state.Reader, orgID string, doc model.Workflow) error {
	old := New(orgID, KindOf(doc))
	w := new(*old)
	if err := Define(r, w, doc); err != nil {
		return err
	}

	if err := checkAction(old.Action, w.Action); err != nil {
		return err
	}

	if _, err := setSchedule(r, old, w, doc, Caller{IsSite: true}); err != nil {
		return err
	}

	return CheckNoBareWords(doc)
}

// CheckNoBareWords returns an Invalid error if one of a workflow's selectors has a word without a key or a wildcard.
func CheckNoBareWords(doc model.Workflow) error {
	for _, text := range SelectorsOf(doc) {
		node, _ := selector.Parse(text) // the callers report invalid selectors
		for _, word := range selector.ValuesOf(node, "") {
			if !word.Pattern {
				return model.Errorf(model.Invalid, "the selector has the bare word %.80q, which matches parts of names: "+
					"write a term like role:web or name:web*", word.Text)
			}
		}
	}

	return nil
}

// SelectorsOf returns the selectors of a workflow and its stages, which may be empty.
func SelectorsOf(doc model.Workflow) []string {
	selectors := []string{doc.Hosts}
	for _, stage := range doc.Stages {
		selectors = append(selectors, stage.Hosts)
	}

	return selectors
}
