package sitedir

import (
	"cmp"
	"strings"

	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/model/ordered"
	"github.com/muster-hq/muster/fsm/model/yamldoc"
)

// allowShortSteps adds the short forms of steps to the shape of a workflow, such as "reboot" and "reboot: true".
func allowShortSteps(s *yamldoc.Shape) {
	s.Synonyms = map[string]string{"cron": "schedule", "selector": "hosts", "tasks": "steps"}
	step := s.Fields["steps"].Item
	step.Or = &yamldoc.Shape{Kind: "string", Enum: model.StepsWithDefaults()}
	for _, name := range model.StepsWithDefaults() {
		step.Fields[name].Or = &yamldoc.Shape{Kind: "boolean"}
	}
}

// normalizeWorkflow returns a workflow's document as the server would return it, so that the two can be compared. An
// invalid document is returned as it is, and validation reports it.
func normalizeWorkflow(doc *ordered.Object) *ordered.Object {
	workflow, err := model.Decode[model.Workflow](model.ToJSON(doc))
	if err != nil {
		return doc
	}

	workflow.Normalize()
	normalized, _ := ordered.DecodeObject(model.ToJSON(workflow)) // a struct encodes as an object
	return normalized
}

// checkWorkflow walks n, which is part of a workflow in a site's YAML. It reports invalid selectors, and references to
// objects that the site does not define. top is the site's whole document.
func (r *siteReader) checkWorkflow(top, n *yamldoc.Node) {
	for _, item := range n.Items {
		r.checkWorkflow(top, item)
	}

	for _, key := range n.Keys {
		switch value := n.Fields[key]; {
		case value.Kind == "null", value.Kind == "string" && value.Text() == "":
		case key == "action": // its target may belong to another site, or not exist yet
		case key == "hosts":
			r.checkSelector(value, value.Text())
		case key == "app":
			r.checkNamed(top, value, "application", value.Text())
		case key == "workflow", key == "webhook":
			r.checkNamed(top, value, key, value.Text())
		case key == "host":
			if env, _, ok := strings.Cut(value.Text(), "/"); ok {
				r.checkNamed(top, value, "environment", env)
			}
		case key == "hostGroups":
			for _, group := range value.Items {
				r.checkNamed(top, group, "hostgroup", group.Text())
			}
		default:
			r.checkWorkflow(top, value)
		}
	}
}

// checkNamed reports if the site has no object of a type with a name.
func (r *siteReader) checkNamed(top, at *yamldoc.Node, typeName, name string) {
	t, _ := model.TypeNamed(typeName)
	if all := cmp.Or(top.Get(t.Path), &yamldoc.Node{}); all.Fields[name] == nil {
		r.Add(at, "the site has no %s %.80q: %s", t.Title, name, chooseOrAdd(name, all.Keys, t.Path))
	}
}
