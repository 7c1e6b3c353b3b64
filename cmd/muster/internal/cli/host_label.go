package cli

import (
	"maps"
	"strings"

	"github.com/muster-hq/muster/api/client"
	"github.com/muster-hq/muster/fsm/model"
)

func hostLabel() command {
	return command{
		use:   "label HOST... LABEL...",
		short: "Add labels to hosts (KEY=VALUE), or remove them (KEY-)",
		route: "hosts.update",
		extra: 1,
		waits: waitsForAll,
		example: `  muster host label web1 tier=web zone=eu-1
  muster host label web1 web2 zone-
  muster host label -l 'web*' tier=web --dry-run`,
		send: func(s *session, op client.Op) error {
			return client.Modify(s.ctx, s.cl, client.Op{Name: "hosts.show", Params: op.Params},
				op, func(old model.Host) (any, error) {
					labels, err := changeLabels(old.Labels, labelArguments(s))
					if maps.Equal(labels, old.Labels) {
						s.expectDesiredState(op) // the same labels may have failed before
					}

					return map[string]any{"labels": labels}, err
				})
		},
	}
}

// firstLabel returns the index of the first label in the arguments HOST... LABEL..., which have at least one of each.
func firstLabel(args []string) int {
	i := 1
	for i < len(args)-1 && !strings.Contains(args[i], "=") && !strings.HasSuffix(args[i], "-") {
		i++
	}

	return i
}

// labelArguments returns the labels after HOST. They are separated by spaces or commas.
func labelArguments(s *session) []string { return strings.Split(strings.Join(s.args[1:], ","), ",") }

// changeLabels returns the labels after changes of the forms KEY=VALUE and KEY-.
func changeLabels(old model.Labels, changes []string) (model.Labels, error) {
	labels := model.Labels{}
	maps.Copy(labels, old)
	for _, change := range changes {
		if key, value, ok := strings.Cut(change, "="); ok {
			labels[key] = value
		} else if key, ok := strings.CutSuffix(change, "-"); ok {
			delete(labels, key)
		} else {
			return nil, usagef("%q is not a label: specify KEY=VALUE, such as tier=web, or KEY- to remove a label", change)
		}
	}

	return labels, nil
}

func labelAction(s *session, a *model.HostAction) error {
	changes := labelArguments(s)
	labels, err := changeLabels(nil, changes)
	a.Labels = map[string]*string{}
	for _, change := range changes {
		if !strings.Contains(change, "=") {
			a.Labels[strings.TrimSuffix(change, "-")] = nil
		}
	}

	for key, value := range labels {
		a.Labels[key] = &value
	}

	return err
}
