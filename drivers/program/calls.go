package program

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"maps"
	"slices"

	"github.com/muster-hq/muster/drivers"
	"github.com/muster-hq/muster/drivers/userdata"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/internal/redact"
)

// request is the input of all calls but describe.
type request struct {
	Key          string                     `json:"key,omitempty"`
	Cluster      string                     `json:"cluster"`
	Organization string                     `json:"organization"`
	Settings     map[string]json.RawMessage `json:"settings"`
	Host         string                     `json:"host,omitempty"`
	Image        *string                    `json:"image,omitempty"`
	UserData     string                     `json:"userData,omitempty"`
	Action       drivers.Action             `json:"action,omitempty"`

	token string // is in UserData
}

// response is the output of all calls but describe.
type response struct {
	Error      string            `json:"error"`
	Problems   map[string]string `json:"problems"`
	State      drivers.State     `json:"state"`
	Reason     string            `json:"reason"`
	Properties map[string]string `json:"properties"`
	Machines   []struct {
		ID           string        `json:"id"`
		Name         string        `json:"name"`
		State        drivers.State `json:"state"`
		Key          string        `json:"key"`
		Cluster      string        `json:"cluster"`
		Organization string        `json:"organization"`
	} `json:"machines"`

	handle handle
}

// decode reads one JSON object, and refuses fields that it does not know.
func decode(out []byte, into any) error {
	decoder := json.NewDecoder(bytes.NewReader(out))
	decoder.DisallowUnknownFields()
	if !bytes.HasPrefix(bytes.TrimSpace(out), []byte("{")) {
		return errors.New("the output is not a JSON object")
	}

	if err := decoder.Decode(into); err != nil {
		return fmt.Errorf("the output is invalid: %w", err)
	}

	if _, err := decoder.Token(); !errors.Is(err, io.EOF) {
		return errors.New("the output continues after its JSON object")
	}

	return nil
}

// call runs the program with a verb, and returns its decoded response. It first checks that the organization may use
// the program, and adds the machine's key, owner and settings to req.
//
// Errors and problems that the program reports in its response are final. A crash, invalid output or too many
// concurrent calls is a temporary error. The request's secrets are masked in errors, the reason and the properties,
// because users see them.
//
// A final error is one that provisioning does not retry. The verbs check and discover can run without a machine.
func (d *Driver) call(ctx context.Context, c drivers.Call, verb string, req request) (resp response, err error) {
	if err := c.Reach.CheckProgram(d.class()); err != nil {
		return resp, err
	}

	if c.Key == "" && verb != "check" && verb != "discover" {
		return resp, drivers.Final(errors.New("the call names no machine"))
	}

	req.Key = c.Key
	req.Cluster = c.Owner.Cluster
	req.Organization = c.Owner.Organization

	// Only check and create insist that all settings are valid, so that a bad one cannot block a destruction.
	if req.Settings, resp.handle, err = d.settings(c, verb == "check" || verb == "create"); err != nil {
		return resp, err
	}

	if !d.processes.Take(1, c.Owner.Organization) {
		return resp, fmt.Errorf("%s runs too often at once", d.name)
	}

	defer d.processes.Add(-1, c.Owner.Organization)

	err = d.runAndDecode(ctx, verb, req, &resp)
	mask := d.masker(req)
	resp.Reason = mask(resp.Reason)
	if err != nil {
		return resp, errors.New(mask(fmt.Sprintf("%s %s: %v", d.name, verb, err)))
	}

	for key, value := range resp.Properties {
		resp.Properties[key] = mask(value)
	}

	for _, key := range slices.Sorted(maps.Keys(resp.Problems)) {
		err = errors.Join(err, drivers.Invalid(key, "%s", mask(resp.Problems[key])))
	}

	if resp.Error != "" {
		err = errors.Join(err, drivers.Final(errors.New(mask(resp.Error))))
	}

	return resp, err
}

func (d *Driver) runAndDecode(ctx context.Context, verb string, req request, resp *response) error {
	out, err := d.Run(ctx, verb, model.ToJSON(req))
	if err != nil {
		return err
	}

	return decode(out, resp)
}

// masker returns a function that masks the secrets of req, and truncates the result. It doesn't mask fragments,
// because the user data shares names and addresses with the machine's properties.
func (d *Driver) masker(req request) func(string) string {
	secrets := []string{req.UserData, req.token}
	for _, p := range d.about.Parameters {
		if p.secret() {
			secrets = append(secrets, drivers.Text(req.Settings, p.Key))
		}
	}

	values := redact.New(secrets, redact.Options{})
	return func(text string) string { return model.CutText(values.Mask(text), 2000) }
}

func (d *Driver) checkState(verb string, state drivers.State) error {
	states := []drivers.State{
		drivers.Starting, drivers.Running, drivers.Paused, drivers.Stopped, drivers.Failed, drivers.Gone,
	}
	if !slices.Contains(states, state) {
		return fmt.Errorf(`%s %s: "state" must be one of %v`, d.name, verb, states)
	}

	return nil
}

// machine makes a call whose response describes a machine.
func (d *Driver) machine(ctx context.Context, c drivers.Call, verb string, req request) (drivers.Machine, error) {
	r, err := d.call(ctx, c, verb, req)
	if err != nil {
		return drivers.Machine{}, err
	}

	if err := d.checkState(verb, r.State); err != nil {
		return drivers.Machine{}, err
	}

	return drivers.Machine{Handle: r.handle.String(), State: r.State, Reason: r.Reason, Properties: r.Properties}, nil
}

func requestFor(s drivers.Spec) request {
	req := request{Host: s.Host, Image: new(""), token: s.Token}
	if s.Distribution != nil {
		*req.Image = drivers.Text(s.Distribution.Settings, model.FlavorImage)
	}

	return req
}

// Test implements drivers.Tester.
func (d *Driver) Test(ctx context.Context, c drivers.Call) []drivers.Finding {
	_, err := d.call(ctx, c, "check", request{})
	return drivers.Findings(err)
}

// Check implements drivers.Checker.
func (d *Driver) Check(ctx context.Context, c drivers.Call, s drivers.Spec) (string, []drivers.Finding) {
	_, renderErr := userdata.Render(ctx, s, false)
	r, err := d.call(ctx, c, "check", requestFor(s))
	if findings := drivers.Findings(err, renderErr); len(findings) > 0 {
		return "", findings
	}

	return r.handle.String(), nil
}

// Create implements drivers.Driver.
func (d *Driver) Create(ctx context.Context, c drivers.Call, s drivers.Spec) (drivers.Machine, error) {
	data, err := userdata.Render(ctx, s, false)
	if err != nil {
		return drivers.Machine{}, err
	}

	req := requestFor(s)
	req.UserData = string(data)
	return d.machine(ctx, c, "create", req)
}

// Status implements drivers.Driver.
func (d *Driver) Status(ctx context.Context, c drivers.Call) (drivers.Machine, error) {
	return d.machine(ctx, c, "status", request{})
}

// Destroy implements drivers.Driver. It succeeds only once the program reports the machine as gone.
func (d *Driver) Destroy(ctx context.Context, c drivers.Call) error {
	if _, err := d.call(ctx, c, "destroy", request{}); err != nil {
		return err
	}

	m, err := d.Status(ctx, c)
	if err != nil {
		return err
	}

	if m.State != drivers.Gone {
		return fmt.Errorf("%s destroy has succeeded, but the machine is still %s", d.name, m.State)
	}

	return nil
}

// Power implements drivers.Power.
func (d *Driver) Power(ctx context.Context, c drivers.Call, a drivers.Action) error {
	if !slices.Contains(d.about.Power, a) {
		return drivers.Final(fmt.Errorf("%s does not have the action %s", d.name, a))
	}

	_, err := d.call(ctx, c, "power", request{Action: a})
	return err
}

// discoverer is a driver whose program lists machines.
type discoverer struct{ *Driver }

// Discover implements drivers.Discoverer. It returns the machines that the program lists, except the ones that are
// gone. A single entry without an id or a valid state fails the whole call.
func (d discoverer) Discover(ctx context.Context, c drivers.Call) (all []drivers.Found, err error) {
	// Discovery is about the whole platform, not one machine.
	c.Key = ""
	resp, err := d.call(ctx, c, "discover", request{})
	if err != nil {
		return nil, err
	}

	// An empty list is valid, but a missing one is not.
	if resp.Machines == nil {
		return nil, fmt.Errorf(`%s discover: "machines" is missing`, d.name)
	}

	for _, m := range resp.Machines {
		if err := d.checkState("discover", m.State); err != nil {
			return nil, err
		}

		if m.ID == "" {
			return nil, fmt.Errorf(`%s discover: a machine has no "id"`, d.name)
		}

		if m.State == drivers.Gone {
			continue
		}

		// Each machine's handle is its key plus the connection settings of this call.
		resp.handle.Key = m.Key
		all = append(all, drivers.Found{
			Kind:   drivers.KindMachine,
			ID:     m.ID,
			Name:   cmp.Or(m.Name, m.ID),
			Key:    m.Key,
			State:  m.State,
			Handle: resp.handle.String(),
			Owner:  drivers.Owner{Cluster: m.Cluster, Organization: m.Organization},
		})
	}

	return all, nil
}

// Delete implements drivers.Deleter.
func (d discoverer) Delete(ctx context.Context, c drivers.Call, f drivers.Found) error {
	if f.Key == "" || f.Owner.Organization != c.Owner.Organization {
		return drivers.Final(fmt.Errorf("%s was not created by this organization", f.ID))
	}

	c.Key = f.Key
	c.Handle = f.Handle
	return d.Destroy(ctx, c)
}
