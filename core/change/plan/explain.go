package plan

import (
	"encoding/json"
	"errors"

	"github.com/muster-hq/muster/core/change/resolve"
	"github.com/muster-hq/muster/core/change/revision"
	"github.com/muster-hq/muster/core/lookup"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
)

// Explain explains where the value of a setting comes from. It lists every setting that could apply at the owner o,
// nearest first, and the path that a link follows. Values that the permission check see hides are omitted, or masked if
// they are secret. It returns a NotFound error if the owner does not exist, or if the key has neither a setting nor a
// default. For a host, the candidates include the other values that its applications use.
func Explain(r state.Reader, o model.Owner, key string, see resolve.See) (model.Explanation, error) {
	out, err := Explainer(r, o, see)(key)
	if o.Level != model.LevelHost || out.Key == "" {
		return out, err
	}

	ofApplications, isSecret := resolve.ApplicationCandidates(r, o, key, see)
	if len(ofApplications) == 0 {
		return out, err
	}

	out.Secret = out.Secret || isSecret
	out.Candidates = append(ofApplications, out.Candidates...)
	return out, nil
}

// Explainer returns a function that works like Explain for any key of one owner, without a host's applications. It
// evaluates the defaults that are templates only once for all keys.
func Explainer(r state.Reader, o model.Owner, see resolve.See) func(key string) (model.Explanation, error) {
	computed := defaultsOf(r, o, see)
	return func(key string) (model.Explanation, error) { return resolve.ExplainKey(r, o, key, see, computed) }
}

// defaultsOf returns a function that evaluates a parameter default of an installation's application. The function
// returns a mask if the default reads a secret or a setting that see hides.
func defaultsOf(r state.Reader, installation model.Owner, see resolve.See) func(key string) (json.RawMessage, error) {
	public := resolve.See(func(o model.Owner, secret bool) bool { return !secret && see(o, false) })
	var re *Renderer
	return func(key string) (json.RawMessage, error) {
		if re == nil {
			host, ok := state.Get[model.HostRow](r, resolve.ChainOf(r, installation).HostID)
			if !ok {
				return nil, errors.New("it depends on the host")
			}

			re = newRenderer(revision.ViewOf(r, host.ID), host, installation, public)
		}

		read, evaluated := re.derived[key]
		switch {
		case !public.All(read):
			return json.RawMessage(lookup.Mask), nil
		case !evaluated || re.defaults[key] == nil:
			return nil, re.err
		}

		return re.defaults[key], nil
	}
}
