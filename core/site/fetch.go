package site

import (
	"context"
	"encoding/json"
	"fmt"
	"net/url"
	"slices"
	"sync"

	"golang.org/x/sync/errgroup"

	"github.com/muster-hq/muster/api/archive"
	"github.com/muster-hq/muster/api/client"
	"github.com/muster-hq/muster/api/spec"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/model/ordered"
)

// FetchOptions are the options of Fetch.
type FetchOptions struct {
	Secrets  bool      // include the secrets that the caller may see, instead of masks
	Progress func(int) // called with the number of objects read so far, not concurrently; may be nil
	// SealedDigests includes the sealed settings that the caller may not read. They can be compared, but not exported.
	SealedDigests bool
}

// maxRequests is the number of concurrent requests.
const maxRequests = 8

// Fetch reads an organization from a server, using several concurrent requests. The result is not a snapshot, so it may
// or may not include concurrent changes. If the organization does not exist, the error has the code model.NotFound.
func Fetch(ctx context.Context, c *client.Client, org string, how FetchOptions) (*Tree, error) {
	f := &fetcher{c: c, org: org, how: how, slots: make(chan struct{}, maxRequests), layout: archive.NewSiteLayout()}
	top := newObject(f.layout.Organization(), nil, org)
	if err := f.show(ctx, top); err != nil {
		return nil, err
	}

	objects, err := f.subtree(ctx, top)
	tree := &Tree{Organization: org, Objects: objects, complete: map[string]bool{}}
	for _, o := range objects {
		for _, t := range f.layout.Children(o.Type) {
			tree.complete[collection(o, t)] = true
		}
	}

	return tree, err
}

type fetcher struct {
	c      *client.Client
	org    string
	how    FetchOptions
	slots  chan struct{}
	layout archive.Layout
	mu     sync.Mutex // protects done, and is held while Progress runs
	done   int
}

// call sends one request as soon as a slot is free, and returns the response's ETag.
func (f *fetcher) call(ctx context.Context, op client.Op, out any) (tag string, err error) {
	select {
	case f.slots <- struct{}{}:
	case <-ctx.Done():
		return "", context.Cause(ctx)
	}

	defer func() { <-f.slots }()
	return f.c.CallTagged(ctx, op, out)
}

// show fills in o from the server: its document and ETag, and then either its machine record (for a provisioned host)
// or its file contents. It does not read o's children.
func (f *fetcher) show(ctx context.Context, o *Object) error {
	op := o.op(o.Type.Route+".show", f.org)
	op.Query = url.Values{}
	if !f.how.Secrets {
		op.Query.Set("obfuscate", "true")
	}

	if f.how.SealedDigests && o.Type.Settings {
		op.Query.Set(spec.ParamSealedDigests, "true")
	}

	var raw json.RawMessage
	var err error
	if o.tag, err = f.call(ctx, op, &raw); err != nil {
		return fmt.Errorf("read %s: %w", o.Title(), err)
	}

	if o.Doc, err = ordered.DecodeObject(raw); err != nil {
		return fmt.Errorf("read %s: %w", o.Title(), err)
	}

	// Ownership is not configuration, so it is neither exported nor compared.
	o.Doc.RemoveValueForKey("site")
	for _, setting := range items(o.Doc, "settings") {
		setting.RemoveValueForKey("site")
	}

	if slices.Contains(o.Type.Computed, "ownerProblem") {
		o.ownerProblem, _ = o.Doc.Get("ownerProblem").(string)
		o.Doc.RemoveValueForKey("owner")
		o.Doc.RemoveValueForKey("ownerProblem")
	}

	o.hasSecrets = f.how.Secrets
	o.hasDigests = f.how.SealedDigests
	if o.owner == nil {
		o.Doc.RemoveValueForKey("access") // credentials of agents and boot media are not exported
	}

	f.mu.Lock()
	f.done++
	if f.how.Progress != nil {
		f.how.Progress(f.done)
	}

	f.mu.Unlock()

	// A host in the state DEFINED has no machine.
	if state, _ := o.Doc.Get("state").(string); o.Type.Name == "host" && state != "DEFINED" {
		if _, err := f.call(ctx, o.op("host.instance.show", f.org), &raw); model.CodeOf(err) == model.NotFound {
			return nil
		} else if err != nil {
			return err
		}

		o.Machine, err = ordered.DecodeObject(raw)
		return err
	}

	return f.contents(ctx, o)
}

func (f *fetcher) contents(ctx context.Context, o *Object) error {
	var names []string
	if o.Type.Files {
		for _, name := range itemNames(o.Doc, "files") {
			names = append(names, archive.FilesDir+"/"+name)
		}
	}

	if o.Type.Picture {
		names = append(names, archive.PictureFile)
	}

	for _, name := range names {
		b := []byte{}
		_, err := f.call(ctx, o.contentOp("show", f.org, name), &b)
		if err == nil {
			o.Contents[name] = b
		} else if model.CodeOf(err) != model.NotFound {
			return fmt.Errorf("read %s of %s: %w", name, o.Title(), err)
		}
	}

	return f.trees(ctx, o)
}

// isOnlyByRole reports whether o is an application that a role installed on a host, with no settings or services of its
// own. The role already describes it, so it is not exported.
func isOnlyByRole(o *Object) bool {
	return o.Doc.Get("byRole") == true && len(itemNames(o.Doc, "settings"))+len(itemNames(o.Doc, "services")) == 0
}

// subtree reads all descendants of o concurrently. It returns o, whose document must already be loaded, followed by the
// descendants in the order in which they can be created.
func (f *fetcher) subtree(ctx context.Context, o *Object) ([]*Object, error) {
	var children []*Object
	for _, t := range f.layout.Children(o.Type) {
		found, err := f.list(ctx, o, t)
		if err != nil {
			return nil, err
		}

		children = append(children, found...)
	}

	// Each goroutine writes its own element, which keeps the order and needs no lock.
	subtrees := make([][]*Object, len(children))
	g, ctx := errgroup.WithContext(ctx)
	for i, child := range children {
		g.Go(func() (err error) {
			// Skip an application that a role (a rule that assigns applications to matching hosts) has installed, unless it has
			// settings or services of its own. The role already describes it.
			if err := f.show(ctx, child); err != nil || isOnlyByRole(child) {
				return err
			}

			subtrees[i], err = f.subtree(ctx, child)
			return err
		})
	}

	err := g.Wait()
	out := []*Object{o}
	for _, list := range subtrees {
		out = append(out, list...)
	}

	return out, err
}

// list returns owner's children of type t, without their documents. If the server is too old to know the type, the
// result is empty.
func (f *fetcher) list(ctx context.Context, owner *Object, t model.Type) (found []*Object, err error) {
	var list struct {
		Items []map[string]any `json:"items"`
	}

	// Only the names are used, so don't cause an audit record for reading secrets.
	op := owner.op(t.Route+".list", f.org)
	op.Query = url.Values{"obfuscate": {"true"}}

	// A host's platform or distribution has no list route, and is named in the host's own document.
	if t.Single {
		list.Items = []map[string]any{{t.NameField: owner.Doc.Get(t.NameField)}}
	} else if _, err := f.call(ctx, op, &list); model.CodeOf(err) == model.Unimplemented {
		return nil, nil
	} else if err != nil {
		return nil, fmt.Errorf("list %s of %s: %w", t.Path, owner.Title(), err)
	}

	for _, item := range list.Items {
		name, _ := item[t.NameField].(string)
		if t.Single && name == "" {
			continue
		}

		if err := model.CheckName(t.Title, name); err != nil { // the name becomes a path, so don't trust the server
			return nil, fmt.Errorf("list %s of %s: %w", t.Path, owner.Title(), err)
		}

		found = append(found, newObject(t, owner, name))
	}

	return found, nil
}
