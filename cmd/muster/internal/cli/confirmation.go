package cli

import (
	"cmp"
	"encoding/json"
	"fmt"
	"maps"
	"net/http"
	"slices"
	"strings"

	"github.com/muster-hq/muster/api/client"
	"github.com/muster-hq/muster/api/spec"
)

// noteWritten confirms a successful request on standard error, as in "acme: created host web1 of environment Dev". The
// sentence is derived from the command's name and the route. If the work happens later, it says "requested" instead.
// answer is the response body, or nil.
func (c command) noteWritten(s *session, op client.Op, answer []byte) {
	later := c.waits == waitsForHost || c.waits == waitsItself // the work happens after the request returns
	route := routeNamed(op.Name, op.Level)
	verb, _, _ := strings.Cut(s.verb, "-")
	var doc struct {
		OrderNum                  *int
		Description               string
		Done                      bool
		Name, Key, Username, UUID string
	}

	_ = json.Unmarshal(answer, &doc) // some responses are strings
	name := cmp.Or(doc.Name, doc.Key, doc.Username, doc.UUID)

	// A last argument that is not in the path is the name of the object that was created.
	if n := len(s.args); n > 0 && !slices.Contains(slices.Collect(maps.Values(op.Params)), s.args[n-1]) {
		name = s.args[n-1]
	}

	org, object := objectOf(route, op.Params, name)
	text := pastTense(verb) + " " + object
	verb = cmp.Or(map[string]string{"off": "turn off", "image": "create an image of"}[verb], verb)
	switch {
	// The response is a change (a numbered list of tasks) that was queued for the host's agent.
	case later && doc.OrderNum != nil:
		_, host := objectOf(routeNamed("hosts.show", ""), op.Params, "")
		text = fmt.Sprintf("change %d of %s: %s", *doc.OrderNum, host, doc.Description)
	case later && doc.Done:
		text = "nothing to change: " + verb + " " + object
		// The command has already waited for the work to finish.
	case c.waits == waitsItself && s.isWaiting:
		text = "done: " + verb + " " + object
	case later || route.Status == http.StatusAccepted || verb == "destroy":
		text = "requested: " + verb + " " + object
	}

	s.note("%s", oneLine(org+text))
}

// objectOf describes the object of a route in words, such as "file motd of application web", by reading the route's
// path from the end. org is a prefix such as "acme: ", or "" if the organization itself is the object. name is used for
// an object that is being created, whose name is not in the path.
func objectOf(route spec.Route, params map[string]string, name string) (org, object string) {
	displayNames := map[string]string{
		"instance":     "machine",
		"machine":      "machine",
		"platform":     "platform",
		"distribution": "distribution",
		"totp":         "one-time codes",
		"compliance":   "drift",
		"drift":        "drift",
	}

	var parts []string
	path := strings.Split(strings.Trim(strings.ReplaceAll(route.Pattern, "{type}", params["type"]), "/"), "/")
	for i := 0; i < len(path); i++ {
		word := path[i]
		last := i+1 == len(path)
		switch {
		case !last && strings.HasPrefix(path[i+1], "{"):
			// A collection followed by a placeholder, such as hosts/{host}, names one object.
			i++
			parts = append(parts, singular(word)+" "+params[strings.Trim(path[i], "{}.")])
		case last && route.Method == spec.POST && route.Status == http.StatusCreated &&
			displayNames[word] != "machine" && word != "properties":
			// The request creates an object in this collection.
			parts = append(parts, strings.TrimSpace(singular(word)+" "+name))
		case displayNames[word] != "":
			parts = append(parts, displayNames[word])
			// The last two cases keep a final word that names a thing. They skip words that name an action, such as "lock" or
			// one that starts with an underscore, because the caller supplies the verb.
		case last && route.Method == spec.POST && word != "lock" &&
			word != "unlock" && word != "properties" && word[0] != '_':
			parts = append(parts, singular(word))
		case last && route.Method != spec.POST && word[0] != '_':
			parts = append(parts, word)
		}
	}

	if len(parts) > 1 && params["org"] != "" {
		// The first part is the organization, which becomes the prefix.
		org = params["org"] + ": "
		parts = parts[1:]
	}

	slices.Reverse(parts)
	return org, cmp.Or(strings.Join(parts, " of "), "account")
}

// singular returns the name of one object in a collection of the API.
func singular(collection string) string {
	if word := map[string]string{"applicationkeys": "API key", "enrolltokens": "token"}[collection]; word != "" {
		return word
	}

	if one, ok := strings.CutSuffix(collection, "ies"); ok {
		return one + "y"
	}

	if strings.HasSuffix(collection, "ss") {
		return collection
	}

	return strings.TrimSuffix(collection, "s")
}

// pastTense returns the phrase that confirms a command with the given verb, such as "created" for "create".
func pastTense(verb string) string {
	irregular := map[string]string{
		"set": "set", "reset": "reset", "run": "ran", "edit": "updated", "add": "updated", "remove": "updated",
		"password": "set the", "logout": "ended all",
		"off": "turned off", "begin": "prepared", "forget": "forgot", "token": "created",
		"test": "sent a test message to", "cancel": "canceled",
		"reenroll": "revoked the keys of the",
	}

	switch {
	case irregular[verb] != "":
		return irregular[verb]
	case strings.HasSuffix(verb, "e"):
		return verb + "d"
	case strings.HasSuffix(verb, "ry"):
		return strings.TrimSuffix(verb, "y") + "ied"
	}

	return verb + "ed"
}
