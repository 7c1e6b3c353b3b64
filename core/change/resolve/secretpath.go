package resolve

import (
	"slices"
	"strings"

	"github.com/muster-hq/muster/core/lookup"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
)

// SecretPath returns the path of a secret within its organization, as in model.Share, or "" if its owner is gone.
func SecretPath(r state.Reader, secret model.SecretRef) string {
	segments, ok := ownerSegments(r, secret.Owner)
	if !ok {
		return ""
	}

	return strings.Join(append(segments, "settings", secret.Key), "/")
}

// ownerSegments returns the segments of an owner's path within its organization, and whether the owner exists.
func ownerSegments(r state.Reader, owner model.Owner) ([]string, bool) {
	path := lookup.OwnerPath(r, owner)
	if path == "" {
		return nil, false
	}

	return strings.Split(path, "/")[2:], true
}

// SecretAt is the inverse of SecretPath. It returns false if the path is malformed or its owner doesn't exist. The
// setting itself need not exist.
func SecretAt(r state.Reader, org *model.OrganizationRow, path string) (model.SecretRef, bool) {
	// Links cannot point to roles and applications, so their paths need a case of their own.
	segments := strings.Split(path, "/")
	isNamed := len(segments) == 4 && segments[2] == "settings" && segments[3] != ""
	if isNamed && (segments[0] == "roles" || segments[0] == "applications") {
		table := strings.TrimSuffix(segments[0], "s")
		ids := state.RowKeys(r, table, model.ObjectNamed(org.ID, segments[1]))
		if len(ids) == 0 {
			return model.SecretRef{}, false
		}

		owner := model.Owner{Level: model.Level(table), OrgID: org.ID, ID: ids[0]}
		return model.SecretRef{Owner: owner, Key: segments[3]}, true
	}

	target, err := model.ParseLink("organizations/" + org.ID + "/" + path)
	if err != nil {
		return model.SecretRef{}, false
	}

	owner, ok := ownerBelow(r, org, target)
	return model.SecretRef{Owner: owner, Key: target.Key}, ok
}

// SecretName returns a short name of a secret for messages, such as acme/stripe_key or Prod/api_token.
func SecretName(r state.Reader, secret model.SecretRef) string {
	names, _ := ownerSegments(r, secret.Owner)
	switch {
	case len(names) == 0:
		names = []string{lookup.OrganizationName(r, secret.Owner.OrgID)}
	case names[0] == "environments":
		segments := names
		names = nil
		for pair := range slices.Chunk(segments, 2) {
			names = append(names, pair[len(pair)-1])
		}
	}

	return strings.Join(append(names, secret.Key), "/")
}

// shareArguments returns the arguments that name a secret for "muster secret share".
func shareArguments(r state.Reader, secret model.SecretRef) string {
	words := []string{model.ShellWord(secret.Key)}
	segments, _ := ownerSegments(r, secret.Owner)
	for pair := range slices.Chunk(segments, 2) {
		// A host has only one platform and one distribution, so their paths have no name.
		name := "any"
		if len(pair) == 2 {
			name = pair[1]
		}

		words = append(words, flagOfLevel(pair[0]), model.ShellWord(name))
	}

	return strings.Join(words, " ")
}

// flagOfLevel returns the command-line flag for a segment of an owner's path, such as --role for "roles".
func flagOfLevel(segment string) string {
	switch segment {
	case "environments":
		return "--env"
	case "applications":
		return "--app"
	}

	return "--" + strings.TrimSuffix(segment, "s")
}

// RecipientName returns the name of a host, an environment or an organization as in model.Share.With, or "" if it no
// longer exists.
func RecipientName(r state.Reader, recipient model.Owner) string {
	switch row, _ := state.GetRow(r, string(recipient.Level), recipient.ID); row := row.(type) {
	case *model.HostRow:
		return lookup.HostPath(r, row)
	case *model.EnvironmentRow:
		return row.Name
	case *model.OrganizationRow:
		return model.EveryEnvironment
	}

	return ""
}
