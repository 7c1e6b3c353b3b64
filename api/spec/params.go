package spec

import (
	"reflect"
	"slices"
	"strings"
	"time"

	"github.com/muster-hq/muster/fsm/model"
)

// ParamPlan is the query parameter that makes a request fail unless it would do what an earlier dry run planned.
const ParamPlan = "plan"

// Param is a parameter of a path or a query.
type Param struct {
	Name     string
	Type     reflect.Type // string, bool, int or time.Duration
	Doc      string
	Values   []string // the only ones allowed; nil for any
	Required bool
}

// param returns an optional parameter.
func param[T string | bool | int | time.Duration](name, doc string, values ...string) Param {
	return Param{Name: name, Type: reflect.TypeFor[T](), Doc: doc, Values: values}
}

// required returns a string parameter that must be given.
func required(name, doc string) Param {
	p := param[string](name, doc)
	p.Required = true
	return p
}

// HasQuery reports whether Query has a parameter.
func (r Row) HasQuery(name string) bool {
	return slices.ContainsFunc(r.Query, func(p Param) bool { return p.Name == name })
}

// HasParam reports whether Params has a parameter.
func (r Route) HasParam(name string) bool {
	return slices.ContainsFunc(r.Params(), func(p Param) bool { return p.Name == name })
}

// MasksSecrets reports whether a route takes the obfuscate parameter. That includes every route that returns settings
// or parameters.
func (r Row) MasksSecrets() bool {
	holds := func(t reflect.Type) bool {
		return t == reflect.TypeFor[model.Setting]() || t == reflect.TypeFor[model.Parameter]()
	}
	t := r.Response.Type
	if t == nil || t.Kind() != reflect.Struct || holds(t) || r.HasQuery("obfuscate") {
		return holds(t) || r.HasQuery("obfuscate")
	}

	return slices.ContainsFunc(JSONFields(t), func(f JSONField) bool {
		return f.Type.Kind() == reflect.Slice && holds(f.Type.Elem())
	})
}

// Params returns all query parameters of a route: first its own, then the common ones for its kind, such as paging for
// lists and dry_run for requests that change something. If both have a parameter with the same name, the route's own
// takes precedence.
func (r Route) Params() []Param {
	var common []Param
	switch {
	// A route that needs no credentials has none of these parameters.
	case r.Public:
	case r.Method == GET:
		common = []Param{
			param[string]("index", "EPOCH-INDEX of an earlier response: respond from a state that is at least as new."),
			param[time.Duration]("wait", "With index: wait up to this long for a response that differs."),
			param[string]("consistency", "With stale, the node responds immediately from its own state, which may be old.",
				"linearizable", "stale"),
		}

		if strings.HasPrefix(r.Pattern, hostPath) {
			common = append(common, param[string]("host_id",
				"Read the host with this ID, even if it no longer has the name and environment in the path."))
		}

		if r.Response.List && !r.Response.Unpaged {
			common = pageParams(common...)
		}

	// A request within an organization can change hosts in batches, and can be scheduled or need an approval.
	case !r.NoTransaction && strings.HasPrefix(r.Pattern, orgPath):
		common = waveParams(param[time.Duration]("wait",
			"Wait up to this long for hosts to process the resulting changes. "+HeaderChanges+" reports their progress."))
		common = append(common, gateParams()...)
	}

	if r.MasksSecrets() {
		common = append(common, obfuscateParam())
	}

	// Writes marks the few GET routes that change something.
	if r.Method != GET || r.Writes {
		common = append(common, param[bool]("dry_run",
			"Change nothing, and return a Plan with status 200 instead of the usual response."))
	}

	if (r.Method != GET || r.Writes) && !r.NoTransaction {
		common = append(common, param[string](ParamPlan, "ID of the plan that a dry run of this request has returned. "+
			"If the request would now have a different effect, it fails with status 409."))
	}

	return slices.Concat(r.Query, slices.DeleteFunc(common, func(p Param) bool { return r.HasQuery(p.Name) }))
}

// PathParams returns the parameters in the route's path, in order and with their descriptions for the API reference.
func (r Route) PathParams() []Param {
	docs := map[string]string{
		"id": "ID of the object, as its list shows it.", "name": "Name of the object.",
		"member":       "User name of the person.",
		"key":          "Key of the setting, or name of the API key.",
		"organization": "Name of the organization.", "group": "Name of the group.", "file": "Name of the file or resource.",
		"param": "Name of the parameter.", "svc": "Name of the service.",
		"pkg": "Name of the package.", "tree": "Name of the tree.",
		"type": "Collection of the resource, such as files.", "coll": "Collection of the sensor, such as hosts.",
		"sensor": "Name of the sensor.",
		"num":    "Number of the change.", "rollout": "ID of the rollout.", "revision": "Number of the revision.",
		"flavor": "Name of the flavor.", "run": "ID of the run.",
		"ctx": "ID of the run.", "stage": "Name of the stage.", "step": "Name of the step.",
		"request": "ID of the stored request.",
		"cve":     "ID of the CVE or advisory.",
		"command": "Name of the inventory command.", "design": "Name of the design document.", "view": "Name of the view.",
		"uuid": "ID or name of the application.", "token": "Secret of the link.",
		"link":   "Secret of the machine's installer.",
		"status": "What the installer reports: started, step, question, done or failed.",
	}

	// Every other parameter names an object, and is described by its type.
	for _, t := range Types() {
		if docs[t.Param] == "" {
			docs[t.Param] = "Name of the " + t.Title + "."
		}
	}

	var all []Param
	for segment := range strings.SplitSeq(r.OpenPath(), "/") {
		if name, ok := strings.CutPrefix(strings.TrimSuffix(segment, "}"), "{"); ok {
			p := required(name, docs[name])
			if name == "num" {
				p.Type = reflect.TypeFor[int]()
			}

			all = append(all, p)
		}
	}

	return all
}

func pageParams(more ...Param) []Param {
	return append(more, param[int]("limit", "Return at most this many items."),
		param[string]("cursor", "Continue after the response that has this cursor."))
}

func waveParams(more ...Param) []Param {
	return append(more,
		param[string]("batch", "Roll out to hosts in waves of this size: a number, or a percentage such as 25%."),
		param[int]("max_failures", "Stop the rollout when this many hosts have failed."),
		param[string]("canary", "Host that receives the change before all others."),
		param[string]("check",
			"Shell command that must succeed on each host after the change. It is retried for up to 5 minutes."),
		param[string]("soak", "Watch each host for this long after its check, such as 10m, and check it again."))
}

func secretParams(more ...Param) []Param {
	return append(more, param[bool]("secret_only", "Show only secret settings."),
		param[bool]("no_secret", "Omit secret settings."), obfuscateParam())
}

func triggerParams(more ...Param) []Param {
	return append(more,
		param[bool]("trigger_application_handler", "Run the handlers of applications; true by default."),
		param[bool](ParamTriggerWorkflows, "Start the workflows that the setting triggers; true by default."))
}

// periodParams returns the parameters that select a period.
func periodParams(more ...Param) []Param {
	return append(more,
		param[string]("since", "Start of the period: a time such as 2026-01-31T12:00:00Z, a day, or an age such as 24h."),
		param[string]("until", "End of the period, in the same form as since."))
}

// exportParams returns the parameters that select audit records.
func exportParams(more ...Param) []Param {
	return periodParams(append(more,
		param[string]("actor", "Only records of this user or key."),
		param[string]("kind", "Only records of this kind of actor.", model.ActorUser, model.ActorKey, model.ActorOpen),
		param[string]("action", "Only records of this operation, such as settings.update."),
		param[string]("object", "Only records about the object with this path."),
		param[bool]("refused", "With true, only refused requests and failed logins. With false, only the other records."),
		param[bool]("read", "With true, only reads of secrets; with false, only changes."),
		textParam(), param[string]("cursor", "Continue after the record or response that has this cursor."))...)
}

func auditParams() []Param {
	return exportParams(orderParam(), param[int]("limit", "Return at most this many records."))
}

func logParams() []Param { return pageParams(periodParams(textParam(), orderParam())...) }

func eventParams() []Param {
	return []Param{
		param[string]("after",
			`Cursor of an event or of a response, or "now". Without it, a list starts with the oldest event. `+
				"A cursor that is too old fails with status 410."),
		param[time.Duration]("wait", "If there is no event, wait up to this long for one."),
		param[int]("limit", "Return at most this many events."),
	}
}

// fleetParams returns the parameters of lists over all hosts.
func fleetParams(more ...Param) []Param {
	return pageParams(append(more, selectorParam(),
		param[string]("sort", "Key to sort by. To read every page, use name: other keys let items move between pages."),
		param[string]("group", "Key to group by."),
		param[int]("offset", "Skip this many items."))...)
}

func selectorParam() Param { return param[string]("q", "Only the hosts that this selector matches.") }
func keyParam() Param      { return param[string]("key", "Only the settings with this key.") }
func textParam() Param {
	return param[string]("text", "Only entries that contain this string, in any case.")
}
func obfuscateParam() Param { return param[bool]("obfuscate", "Mask secret values.") }
func cloneParams() []Param  { return []Param{required("name", "Name of the copy.")} }

func orderParam() Param {
	return param[string]("order", "Which entries come first; oldest by default.", "oldest", "newest")
}

func forceParam() Param {
	return param[bool]("force", "Apply all affected resources to their hosts again, even if nothing differs.")
}

func linkParams() []Param {
	return []Param{param[bool]("short", "Omit the file name from the URL.")}
}

func releaseParams() []Param { return []Param{param[string]("release", "Version of the package.")} }

func atParam() Param {
	return param[string]("at", "Use the version that was the latest at this time.")
}

func pathParam() Param {
	return param[string]("path", "Return only the part of the value at this path.")
}

func noDeleteParam() Param {
	return param[bool]("no_delete", "Keep the settings that the body omits.")
}
