package api

import (
	"context"
	"slices"
	"strings"
	"time"

	"github.com/muster-hq/muster/api/spec"
	"github.com/muster-hq/muster/core/change/gate"
	"github.com/muster-hq/muster/core/change/plan"
	"github.com/muster-hq/muster/core/document"
	"github.com/muster-hq/muster/core/host/enrollment"
	"github.com/muster-hq/muster/core/host/machines"
	"github.com/muster-hq/muster/core/lookup"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
)

// Machines gives access to the drivers that create machines. It changes nothing: work on machines is stored in rows,
// and the leader carries it out.
type Machines interface {
	// Driver returns the description of a class's driver; false if there is none.
	Driver(class string) (machines.DriverInfo, bool)
	// Token returns the enrollment token of a machine.
	Token(r state.Reader, i *model.MachineRow) (string, error)
	// Console returns the VNC address of a machine, "" if it has none.
	Console(ctx context.Context, r state.Reader, i *model.MachineRow) (host, port string, err error)
	// Images returns the images of a platform.
	Images(ctx context.Context, r state.Reader, p *model.PlatformRow) ([]model.Image, error)
	// ImageParameters returns the parameters for creating an image on platforms of a class.
	ImageParameters(class string) []model.Parameter
	// Defaults returns the settings, parameters and files that the driver of a class adds to a new platform.
	Defaults(class string) ([]model.Setting, []model.Parameter, map[string][]byte)
	// Boot returns what the templates of a host's platform and distribution get besides the state.
	Boot(r state.Reader, orgID, hostID string) (plan.Boot, error)
}

// noMachines implements Machines for a server without drivers.
type noMachines struct{}

// Driver implements Machines.
func (noMachines) Driver(string) (machines.DriverInfo, bool) {
	return machines.DriverInfo{}, false
}

// Token implements Machines.
func (noMachines) Token(state.Reader, *model.MachineRow) (string, error) {
	return "", model.Errorf(model.Unimplemented, "this server creates no tokens for machines")
}

// Console implements Machines.
func (noMachines) Console(context.Context, state.Reader, *model.MachineRow) (host, port string, err error) {
	return "", "", nil
}

// Images implements Machines.
func (noMachines) Images(context.Context, state.Reader, *model.PlatformRow) ([]model.Image, error) {
	return nil, nil
}

// ImageParameters implements Machines.
func (noMachines) ImageParameters(string) []model.Parameter { return nil }

// Defaults implements Machines.
func (noMachines) Defaults(string) ([]model.Setting, []model.Parameter, map[string][]byte) {
	return nil, nil, nil
}

// Boot implements Machines.
func (noMachines) Boot(state.Reader, string, string) (plan.Boot, error) { return plan.Boot{}, nil }

// driverTimeout is how long a request waits for a driver.
const driverTimeout = 10 * time.Second

// machineResponse returns err if it is not nil, and otherwise the document of the host's machine.
func machineResponse(r state.Reader, at scope, err error) (any, error) {
	if err != nil {
		return nil, err
	}

	return document.Machine(r, at.org.ID, at.host.ID)
}

// machineEndpoints returns the endpoints for a host's machine, which ComodIT calls its instance, and for the
// organization's queue of pending work on machines.
func machineEndpoints() map[string]endpoint {
	replace := func(revoke revokeFunc) endpoint {
		// The machine that enrolls with the token gets the secrets of the host.
		return acting(model.PermDeploy, holdsSecrets, func(c *call, tx *state.Tx, at scope) (any, error) {
			return replaceAgent(c, tx, at, revoke)
		})
	}

	return map[string]endpoint{
		"host.instance.properties.set": {
			need:    model.PermDeploy,
			body:    listBody,
			secrets: noSecrets,
			write: withBody(func(c *call, tx *state.Tx, at scope, props []model.Property) (any, error) {
				return machineResponse(tx, at, machines.Reattach(tx, at.org.ID, at.host.ID, props, c.srv.cfg.Machines.Driver))
			}),
		},
		"host.instance.show": reading(model.PermView, noSecrets, func(c *call, r state.Reader, at scope) (any, error) {
			return machineResponse(r, at, nil)
		}),
		"host.instance.vnc.show": reading(model.PermView, noSecrets, showConsole),
		"host.instance.create_image": changing(model.PermDeploy, noSecrets,
			withBody(func(c *call, tx *state.Tx, at scope, image model.Image) (any, error) {
				// A distribution belongs to the organization, so creating one needs permission there and not only on the host.
				if bool(image.CreateDistribution) && !at.grants.At("", "").Has(model.PermEdit) {
					return nil, errForbidden()
				}

				return nil, machines.CreateImage(tx, at.org.ID, at.host.ID, image, c.srv.cfg.Machines.Driver)
			})),
		// Machines are not monitored yet, so the list of alerts is empty.
		"host.instance.alerts.list": reading(model.PermView, noSecrets, func(_ *call, r state.Reader, at scope) (any, error) {
			if _, err := document.Machine(r, at.org.ID, at.host.ID); err != nil {
				return nil, err
			}

			return list[struct{}](nil), nil
		}),
		"host.instance.alerts.clear": acting(model.PermOperate, noSecrets,
			func(_ *call, tx *state.Tx, at scope) (any, error) {
				_, err := document.Machine(tx, at.org.ID, at.host.ID)
				return nil, err
			}),
		"host.machine.token":    acting(model.PermDeploy, holdsSecrets, showMachineToken),
		"host.machine.separate": replace(enrollment.Separate),
		"host.machine.reenroll": replace(enrollment.Reenroll),
		"machines.list": reading(model.PermView, noSecrets, func(c *call, r state.Reader, at scope) (any, error) {
			return list(slices.DeleteFunc(machines.Machines(r, at.org.ID), func(m model.MachineOperation) bool {
				return !at.machinePermissions(r, m.ID).Has(model.PermView)
			})), nil
		}),
		// checkMayChangeWork adds the check at the machine's host, which the path does not name.
		"machines.retry": acting(model.PermOperate, noSecrets, func(c *call, tx *state.Tx, at scope) (any, error) {
			if err := checkMayChangeWork(c, tx, at); err != nil {
				return nil, err
			}

			work, err := machines.RetryMachine(tx, at.org.ID, c.params["id"])
			if err != nil {
				return nil, err
			}

			return machines.DescribeMachine(tx, work), nil
		}),
		"machines.delete": acting(model.PermDeploy, noSecrets, func(c *call, tx *state.Tx, at scope) (any, error) {
			if err := checkMayChangeWork(c, tx, at); err != nil {
				return nil, err
			}

			return nil, machines.AbandonMachine(tx, at.org.ID, c.params["id"])
		}),
	}
}

// awaitDestruction waits until the platform has destroyed the machine of the host in the path, and returns a Conflict
// error if that fails. ComodIT's client expects the host to be free when the request returns. Other clients follow the
// work themselves.
func awaitDestruction(c *call) (any, error) {
	if acceptsAsync(c) || c.gates.stored != nil {
		return nil, nil
	}

	view, err := c.srv.cfg.Store.View(c.req.Context())
	if err != nil {
		return nil, err
	}

	at, err := c.scope(view)
	if err != nil {
		return nil, err
	}

	machine, ok := state.Get[model.MachineRow](view, at.host.ID)
	if !ok {
		return nil, nil
	}

	ctx, cancel := c.waitContext(view, c.srv.cfg.Timeout/2)
	defer cancel()
	for {
		ws := state.NewWatchSet()
		current := c.srv.cfg.Store.Local()
		work, ok := state.Get[model.MachineWork](current.Watched(ws), machine.ID)
		switch _, isRemoved := machines.Removal(current, at.host.ID, machine.ID); {
		case isRemoved:
			return nil, nil
		case !ok || work.Do != model.ActionDestroy:
			return nil, model.Errorf(model.Conflict, "the destruction was called off, so the machine may still exist")
		case work.Failed:
			return nil, model.Errorf(model.Conflict, "the machine was not destroyed: %s", work.Error)
		case ws.Wait(ctx) == nil:
		case work.Error != "":
			return nil, model.Errorf(model.Conflict, "the machine is not destroyed yet, and Muster keeps trying: %s", work.Error)
		default:
			c.header.Set(spec.HeaderDeleting, "under way")
			return nil, nil
		}
	}
}

// machinePermissions returns the caller's role for the pending work with an id: the role at its host, or if the host
// was deleted, at its environment.
func (at scope) machinePermissions(r state.Reader, id string) model.Permissions {
	w, ok := state.Get[model.MachineWork](r, id)
	if !ok {
		return at.grants.At("", "")
	}

	if h, ok := state.Get[model.HostRow](r, w.HostID); ok {
		return at.grants.At(h.EnvID(), h.ID)
	}

	name, _, _ := strings.Cut(w.Name, "/")
	if e, err := lookup.ByName[model.EnvironmentRow](r, at.org.ID, name); err == nil {
		return at.grants.At(e.ID, "")
	}

	return at.grants.At("", "")
}

// checkMayChangeWork refuses callers who may not change the machine's host, with a NotFound or Forbidden error.
func checkMayChangeWork(c *call, r state.Reader, at scope) error {
	// A machine that a platform has refused to destroy is still in service.
	need := model.PermOperate
	if work, ok := state.Get[model.MachineWork](r, c.params["id"]); ok && work.Do == model.ActionDestroy {
		need = model.PermDeploy
	}

	switch permissions := at.machinePermissions(r, c.params["id"]); {
	case !permissions.Has(model.PermView):
		return model.Errorf(model.NotFound, "there is no work on a machine %q", c.params["id"])
	case !permissions.Has(need):
		return errForbidden()
	}

	return nil
}

// showConsole returns the VNC address of a host's machine. If the driver fails, the address is empty instead of an
// error, because the published client requests it for every machine (contract section 2.1).
func showConsole(c *call, r state.Reader, at scope) (any, error) {
	if _, err := document.Machine(r, at.org.ID, at.host.ID); err != nil {
		return nil, err
	}

	var host, port string
	if i, ok := state.Get[model.MachineRow](r, at.host.ID); ok {
		ctx, cancel := context.WithTimeout(c.req.Context(), driverTimeout)
		defer cancel()
		var err error
		if host, port, err = c.srv.cfg.Machines.Console(ctx, r, i); isTooMany(err) {
			return nil, err
		} else if err != nil {
			c.srv.cfg.Log.Warn("a driver failed to return the console's address", "id", c.id, "error", err)
			host = ""
			port = ""
		}
	}

	return spec.VNCAddress{Hostname: host, Port: port}, nil
}

// separateLife is the lifetime of the token with which a machine enrolls again after its agent was revoked.
const separateLife = 24 * time.Hour

// revokeFunc deletes the agent of a host, and binds a token to the host.
type revokeFunc func(tx *state.Tx, orgID, hostID, tokenID string) error

// replaceAgent revokes the keys of a host's agent, and returns the token with which the machine can enroll again.
func replaceAgent(c *call, tx *state.Tx, at scope, revoke revokeFunc) (any, error) {
	if c.srv.cfg.EnrollToken == nil {
		return nil, notImplemented(c.route)
	}

	id, text, err := c.srv.cfg.EnrollToken(tx, at.org.ID, at.env.ID, 1, tx.Now().Add(separateLife))
	if err != nil {
		return nil, err
	}

	if err := revoke(tx, at.org.ID, at.host.ID, id); err != nil {
		return nil, err
	}

	if err := gate.ClaimToken(tx, at.host.ID, c.caller.asActor()); err != nil {
		return nil, err
	}

	c.summary = "Revoke the agent and issue a token for another machine"
	row, _ := state.Get[model.EnrollToken](tx, id)
	return newEnrollToken(c, tx, at, row, text), nil
}

// showMachineToken returns the enrollment token of a host's machine, for people who create the machine by hand.
func showMachineToken(c *call, tx *state.Tx, at scope) (any, error) {
	t, i, err := machines.MachineTokenOf(tx, at.org.ID, at.host.ID)
	if err != nil {
		return nil, err
	}

	if err := gate.ClaimToken(tx, at.host.ID, c.caller.asActor()); err != nil {
		return nil, err
	}

	c.summary = "Fetch the machine's enrollment token"
	// Until now, only the platform could know the token.
	if t.OwnedBy.IsNobody() {
		owned := *t
		owned.OwnedBy = c.caller.asActor()
		if err := state.Put(tx, &owned); err != nil {
			return nil, err
		}
	}

	text, err := c.srv.cfg.Machines.Token(tx, i)
	if err != nil {
		return nil, err
	}

	return spec.EnrollToken{
		ID:           t.ID,
		Organization: at.org.Name,
		Environment:  at.env.Name,
		Uses:         t.Uses,
		Used:         t.Used,
		Token:        text,
	}, nil
}
