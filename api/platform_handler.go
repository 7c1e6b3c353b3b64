package api

import (
	"context"
	"maps"

	"github.com/muster-hq/muster/core/change/orchestrate"
	"github.com/muster-hq/muster/core/change/plan"
	"github.com/muster-hq/muster/core/document"
	"github.com/muster-hq/muster/core/lookup"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
	"github.com/muster-hq/muster/library/answerfiles"
)

// namedTemplated returns the application, platform or distribution that the path names, by the route's level.
func namedTemplated(c *call, r state.Reader, at scope) (model.TemplatedRow, error) {
	switch c.route.Level {
	case "platform":
		return lookup.ByName[model.PlatformRow](r, at.org.ID, c.params["plat"])
	case "distribution":
		return lookup.ByName[model.DistributionRow](r, at.org.ID, c.params["dist"])
	}

	return namedApplication(c, r, at)
}

// fileOwner identifies the owner of files, parameters and a picture: an application, a platform or a distribution.
type fileOwner struct {
	orgID, objectID string
	show            lookup.Show // whether to show secrets
}

// withTemplated calls f with the application, platform or distribution that the path names.
func withTemplated[R state.Reader](
	f func(c *call, r R, of fileOwner) (any, error),
) func(c *call, r R, at scope) (any, error) {
	return func(c *call, r R, at scope) (any, error) {
		k, err := namedTemplated(c, r, at)
		if err != nil {
			return nil, err
		}

		return f(c, r, fileOwner{at.org.ID, k.Base().ID, c.showOptions(at.permissions)})
	}
}

func platformEndpoints() map[string]endpoint {
	all := objects[model.PlatformRow, model.Platform, *model.PlatformRow]{
		read:    model.PermView,
		change:  model.PermEdit,
		secrets: marksSecrets,
		doc:     platformDoc,
		create:  createPlatform,
		update:  updated(orchestrate.UpdatePlatform),
		remove:  orchestrate.DeletePlatform,
		copying: model.PermSecrets,
		clone:   orchestrate.ClonePlatform,
	}.endpoints()

	create := all["platforms.create"]
	create.prepare = testPlatform
	all["platforms.create"] = create
	return all
}

// namedPlatform returns the platform in the path, or a NotFound error.
func namedPlatform(c *call, r state.Reader, at scope) (*model.PlatformRow, error) {
	return lookup.ByName[model.PlatformRow](r, at.org.ID, c.params["plat"])
}

// imageEndpoints returns the endpoints that ask a platform's driver for its images, and for the parameters with which
// an image is created. A driver's failure is reported as Conflict, because it is not a bug in this server.
func imageEndpoints() map[string]endpoint {
	return map[string]endpoint{
		"platforms.images.show": reading(model.PermView, noSecrets, func(c *call, r state.Reader, at scope) (any, error) {
			row, err := namedPlatform(c, r, at)
			if err != nil {
				return nil, err
			}

			ctx, cancel := context.WithTimeout(c.req.Context(), driverTimeout)
			defer cancel()

			// An error from this server's own rate limit keeps its status 429.
			images, err := c.srv.cfg.Machines.Images(ctx, r, row)
			if isTooMany(err) {
				return nil, err
			}

			if err != nil {
				return nil, &model.Error{
					Code:     model.Conflict,
					Messages: []string{"the platform's images cannot be listed: " + err.Error()},
				}
			}

			return list(images), nil
		}),
		"platforms.driver.image_parameters.show": reading(model.PermView, noSecrets,
			func(c *call, r state.Reader, at scope) (any, error) {
				row, err := namedPlatform(c, r, at)
				if err != nil {
					return nil, err
				}

				return list(c.srv.cfg.Machines.ImageParameters(row.Document.Driver.ClassName)), nil
			}),
	}
}

// platformDoc returns the document of a platform, with its driver's description.
func platformDoc(c *call, r state.Reader, at scope, row *model.PlatformRow) model.Platform {
	doc := document.Platform(r, row, c.showOptions(at.permissions))
	if info, ok := c.srv.cfg.Machines.Driver(doc.Driver.ClassName); ok {
		doc.Driver.Name = info.Name
		doc.Driver.Description = info.Text
	}

	return doc
}

func distributionEndpoints() map[string]endpoint {
	return objects[model.DistributionRow, model.Distribution, *model.DistributionRow]{
		read:    model.PermView,
		change:  model.PermEdit,
		secrets: marksSecrets,
		doc: func(c *call, r state.Reader, at scope, row *model.DistributionRow) model.Distribution {
			return document.Distribution(r, row, c.showOptions(at.permissions))
		},
		create:  createDistribution,
		update:  updated(orchestrate.UpdateDistribution),
		remove:  orchestrate.DeleteDistribution,
		copying: model.PermSecrets,
		clone:   orchestrate.CloneDistribution,
		lock:    orchestrate.LockDistribution,
	}.endpoints()
}

func flavorEndpoints() map[string]endpoint {
	return map[string]endpoint{
		"flavors.list": {
			secrets: noSecrets,
			read: func(*call, state.Reader, scope) (any, error) {
				return list(model.Flavors()), nil
			},
		},
		"flavors.show": {
			secrets: noSecrets,
			read: func(c *call, _ state.Reader, _ scope) (any, error) {
				f, ok := model.FlavorNamed(c.params["flavor"])
				if !ok {
					return nil, model.Errorf(model.NotFound, "there is no flavor %q: choose one of %s",
						c.params["flavor"], model.FlavorNames())
				}

				return f, nil
			},
		},
	}
}

// attachmentEndpoints returns the endpoints of a host's platform and distribution.
func attachmentEndpoints() map[string]endpoint {
	all := attachment[model.PlatformContextRow, model.PlatformRow, model.PlatformContext]{
		lookup.PlatformOf, orchestrate.SetPlatform, orchestrate.DetachPlatform,
		document.PlatformContext, plan.RenderPlatformFile,
	}.endpoints("host.platform")

	maps.Copy(all, attachment[model.DistributionContextRow, model.DistributionRow, model.DistributionContext]{
		lookup.DistributionOf, orchestrate.SetDistribution, orchestrate.DetachDistribution,
		document.DistributionContext, plan.RenderDistributionFile,
	}.endpoints("host.distribution"))

	return all
}

// attachment describes the endpoints for a host's platform or distribution, of which it has at most one each. T is the
// row that attaches the object to the host, Of is the object's row, and D is the attachment's document.
type attachment[T, Of, D any] struct {
	find   func(r state.Reader, orgID, hostID string) (*T, *Of, error)
	set    func(tx *state.Tx, orgID, hostID string, doc D) (*T, error)
	detach func(tx *state.Tx, orgID, hostID string) error
	doc    func(r state.Reader, row *T, show lookup.Show) D
	render plan.RenderFunc
}

// endpoints returns the endpoints that show, set and remove the attachment, and that render its files for the host.
// route is the prefix of their names.
func (a attachment[T, Of, D]) endpoints(route string) map[string]endpoint {
	return map[string]endpoint{
		route + ".show": reading(model.PermView, marksSecrets, func(c *call, r state.Reader, at scope) (any, error) {
			row, _, err := a.find(r, at.org.ID, at.host.ID)
			if err != nil {
				return nil, err
			}

			return a.doc(r, row, c.showOptions(at.permissions)), nil
		}),
		route + ".set": changing(model.PermEdit, marksSecrets,
			withBody(func(c *call, tx *state.Tx, at scope, doc D) (any, error) {
				row, err := a.set(tx, at.org.ID, at.host.ID, doc)
				if err != nil {
					return nil, err
				}

				return a.doc(tx, row, c.showOptions(at.permissions)), nil
			})),
		route + ".delete": acting(model.PermEdit, noSecrets, func(_ *call, tx *state.Tx, at scope) (any, error) {
			return nil, a.detach(tx, at.org.ID, at.host.ID)
		}),
		route + ".files.show": reading(model.PermSecrets, marksSecrets, func(c *call, r state.Reader, at scope) (any, error) {
			b, err := a.render(r, at.org.ID, at.host.ID, c.params["file"], c.sees(r, at), previewBoot(c, r, at))

			// A rendered file may contain secrets, so the read is audited unless they are masked.
			c.showsSecret = !c.flag("obfuscate", false)
			return raw(b), err
		}),
	}
}

// createPlatform creates a platform. With default=true, it adds the driver's default settings, parameters and files.
func createPlatform(c *call, tx *state.Tx, at scope, doc model.Platform) (*model.PlatformRow, error) {
	if !c.flag("default", false) {
		return orchestrate.CreatePlatform(tx, at.org.ID, doc)
	}

	var defaults orchestrate.Defaults
	defaults.Settings, defaults.Parameters, defaults.Files = c.srv.cfg.Machines.Defaults(doc.Driver.ClassName)
	return orchestrate.CreatePlatformWithDefaults(tx, at.org.ID, doc, defaults)
}

// createDistribution creates a distribution. If the query names a flavor, it adds the flavor's answer file, unless the
// query has default=false.
func createDistribution(c *call, tx *state.Tx, at scope, doc model.Distribution) (*model.DistributionRow, error) {
	flavor, known := model.FlavorNamed(c.query.Get("flavor"))
	if !known || !c.flag("default", true) {
		return orchestrate.CreateDistribution(tx, at.org.ID, doc, c.query.Get("flavor"))
	}

	content, parameters := answerfiles.ForFlavor(flavor.Name)
	return orchestrate.CreateDistributionWithAnswerFile(tx, at.org.ID, doc, flavor, content, parameters)
}
