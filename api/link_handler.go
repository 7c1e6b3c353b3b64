package api

import (
	"crypto/rand"
	"net/http"
	"net/url"
	"strings"

	"github.com/muster-hq/muster/api/spec"
	"github.com/muster-hq/muster/core/change/gate"
	"github.com/muster-hq/muster/core/change/orchestrate"
	"github.com/muster-hq/muster/core/lookup"
	"github.com/muster-hq/muster/core/record/notify"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
)

// linkPath is the path of one-time links to rendered files, below the root. A secret token follows it.
const linkPath = "/links/"

// linkEndpoints returns the endpoints for one-time links, with which a rendered file can be downloaded once without
// credentials.
func linkEndpoints() map[string]endpoint {
	// link returns the endpoint that creates a link. level says whether the file belongs to the host's application,
	// platform or distribution. Although it is a GET, it writes: the link is stored, so that it works only once and on any
	// node.
	link := func(level string) endpoint {
		return acting(model.PermSecrets, holdsSecrets, func(c *call, tx *state.Tx, at scope) (any, error) {
			owner, err := contextOwner(c, tx, at, level)
			if err != nil {
				return nil, err
			}

			// Only the token's hash is stored.
			token := rand.Text()
			expires, err := orchestrate.CreateFileLink(tx, at.org.ID, at.host.ID, owner, c.params["file"],
				model.HashSecret(token), c.sees(tx, at))
			if err != nil {
				return nil, err
			}

			// The file name only names the download, and is ignored when the link is used.
			address := publicRoot(c) + linkPath + token
			if !c.flag("short", false) {
				address += "/" + url.PathEscape(c.params["file"])
			}

			return spec.FileLink{URL: address, Expires: model.FormatTime(expires)}, nil
		})
	}

	return map[string]endpoint{
		"links.show":                        {secrets: holdsSecrets, audit: auditsItself, owner: ownerOfLink, run: useLink},
		"host.applications.files.link.show": link("context"),
		"host.platform.files.link.show":     link("platformcontext"),
		"host.distribution.files.link.show": link("distributioncontext"),
	}
}

// publicRoot returns the URL of the API's root as the caller reaches it.
func publicRoot(c *call) string {
	if c.srv.cfg.PublicURL != "" {
		return strings.TrimRight(c.srv.cfg.PublicURL, "/")
	}

	scheme := "http"
	if c.req.TLS != nil {
		scheme = "https"
	}

	return scheme + "://" + c.req.Host + c.srv.cfg.Root
}

// linkDigest returns the key of the one-time link in the path.
func linkDigest(c *call) string {
	token, _, _ := strings.Cut(c.params["token"], "/")
	return model.HashSecret(token)
}

// validLink returns a one-time link whose owner could still create it. Otherwise it returns NotFound.
func validLink(r state.Reader, digest string) (*model.FileLinkRow, error) {
	link, err := orchestrate.GetFileLink(r, digest)
	if err != nil {
		return nil, err
	}

	at, _ := scopeOfActor(r, link.OwnedBy, link.OrgID)
	if !at.grants.AtOwner(r, link.Owner).Has(model.PermSecrets) || !at.sees(r, false).All(link.Sources) {
		return nil, model.Errorf(model.NotFound,
			"whoever requested this address may no longer read the file: request another")
	}

	return link, nil
}

func ownerOfLink(c *call, r state.Reader) (string, error) {
	link, err := validLink(r, linkDigest(c))
	if err != nil {
		return "", err
	}

	return link.OrgID, nil
}

// useLink returns the rendered file of a one-time link, and uses the link up in the same transaction. It needs no
// credentials, because the link is a secret. A HEAD request leaves the link valid.
func useLink(c *call, _ *state.View, _ scope) (any, error) {
	if c.req.Method == http.MethodHead {
		return reply{status: http.StatusOK}, nil
	}

	digest := linkDigest(c)

	// Requests for the same link share one slot, so that only the first one renders the file.
	if err := c.takeSlot(c.srv.shares.links, digest, "requests for this address"); err != nil {
		return nil, err
	}

	// Limit how many large files the organization holds in memory at the same time.
	if err := c.reserveTransfer(); err != nil {
		return nil, err
	}

	// A template error is kept apart from the transaction's error, so that it uses the link up too.
	var content []byte
	var renderErr error
	_, err := c.srv.cfg.Store.UpdateIndex(c.req.Context(), func(tx *state.Tx) (err error) {
		tx.SetActor("one-time address")
		link, err := validLink(tx, digest)
		if err != nil {
			return err
		}

		// Installer templates need values that are not stored, such as the machine's enrollment token.
		boot, err := c.srv.cfg.Machines.Boot(tx, link.OrgID, link.HostID)
		if err != nil {
			return err
		}

		host, err := lookup.ByID[model.HostRow](tx, link.OrgID, link.HostID)
		if err != nil {
			return err
		}

		if link.Owner.Level != model.LevelContext && !gate.MayHaveToken(tx, host, gate.Person(tx, link.OwnedBy)) {
			return model.Errorf(model.Forbidden, "this file can contain the machine's enrollment token, which needs "+
				"approval: the person who created the link can ask for it with muster token create --machine")
		}

		content, renderErr = orchestrate.UseFileLink(tx, digest, boot)

		rec := c.record(scope{}, "hosts/"+host.Name+"/files/"+link.File+" (address made by "+link.OwnedBy.Name+")")
		rec.EnvID = host.EnvID()
		rec.HostID = host.ID

		// A rendered file may contain secrets, so this counts as a read of them.
		rec.Read = true
		return notify.Audit(tx, link.OrgID, rec)
	})

	// Once the link is used up, the response must not be refused by a memory limit.
	c.committed = err == nil
	if err != nil {
		return nil, err
	}

	return raw(content), renderErr
}

// maxLoggedPath limits how many bytes of a path are logged, because anyone can send a long one.
const maxLoggedPath = 1000

// loggedPath returns a request's path for the log: shortened, and without the secret of a one-time link or an
// installer's URL.
func loggedPath(root, path string) string {
	path = model.CutText(path, maxLoggedPath)

	// A link with a wrong root is not used up, and so is still a secret.
	rest := strings.TrimPrefix("/"+strings.TrimLeft(path, "/"), root)
	word, after, more := strings.Cut(strings.TrimLeft(rest, "/"), "/")
	if (word != "links" && word != "boot") || !more || after == "" {
		return path
	}

	return strings.TrimSuffix(path, after) + "..."
}
