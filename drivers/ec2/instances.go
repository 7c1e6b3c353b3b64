package ec2

import (
	"bytes"
	"cmp"
	"context"
	"encoding/base64"
	"errors"
	"fmt"
	"io"
	"slices"
	"time"

	"github.com/muster-hq/muster/drivers"
	"github.com/muster-hq/muster/internal/sleep"
)

// launchedProperty holds the time of an instance's last start.
const launchedProperty = "ec2.launchTime"

type instance struct {
	ID        string `xml:"instanceId"`
	Image     string `xml:"imageId"`
	State     string `xml:"instanceState>name"`
	Reason    string `xml:"stateReason>message"`
	Launched  string `xml:"launchTime"`
	Zone      string `xml:"placement>availabilityZone"`
	DNSName   string `xml:"dnsName"`
	PublicIP  string `xml:"ipAddress"`
	PrivateIP string `xml:"privateIpAddress"`
	Tags      tags   `xml:"tagSet>item"`

	account string
}

func (r *response) instances() (all []instance) {
	for _, group := range append(r.Reservations, r.reservation) {
		for _, i := range group.Instances {
			i.account = group.Owner
			all = append(all, i)
		}
	}

	return all
}

func (i instance) terminated() bool { return i.State == "shutting-down" || i.State == "terminated" }

// machine converts an EC2 instance to the state and properties that the driver reports. An instance that is stopping
// still counts as running. Every string is truncated, because a tenant chooses the endpoint that sent it.
func (s *session) machine(i instance) drivers.Machine {
	m := drivers.Machine{
		Handle: handle{s.handle.region, truncate(i.account), truncate(i.ID)}.String(),
		State:  drivers.Running,
		Properties: map[string]string{
			"ec2.instanceId":       truncate(i.ID),
			"ec2.availabilityZone": truncate(i.Zone),
			launchedProperty:       truncate(i.Launched),
			"publicDnsName":        truncate(i.DNSName),
			"publicIp":             truncate(i.PublicIP),
			"ip.eth0":              truncate(i.PrivateIP),
		},
	}

	switch {
	case i.terminated():
		m.State = drivers.Gone
		m.Reason = truncate(i.Reason)
	case i.State == "stopped":
		m.State = drivers.Stopped
		m.Reason = truncate(i.Reason)
	case i.State == "pending":
		m.State = drivers.Starting
	}

	return m
}

// find returns the instances that are tagged with the call's key and organization, including terminated ones. The first
// result is the machine: the instance that the handle names or, if it names none, one that is not terminated.
//
// Callers take an empty result to mean that the machine does not exist. So find returns a final error instead if
// someone has changed the instance's tags, or if the credentials belong to another AWS account.
func (s *session) find(ctx context.Context) ([]instance, error) {
	if s.Key == "" {
		return nil, drivers.Final(errors.New("the call names no machine"))
	}

	f := filters("tag:"+tagInstance, s.Key, "tag:"+tagOrganization, s.Owner.Organization)
	r, err := s.do(ctx, "DescribeInstances", f)
	if err != nil {
		return nil, err
	}

	if len(r.instances()) == 0 && s.handle.id != "" { // somebody may have deleted the tags
		r, err = s.do(ctx, "DescribeInstances", filters("instance-id", s.handle.id))
		if err != nil {
			return nil, err
		}
	}

	all := r.instances()

	// Before reporting that there is no instance, make sure that we asked the right account.
	if len(all) == 0 {
		return nil, s.checkAccount(ctx)
	}

	if i := all[0]; !i.terminated() &&
		(i.Tags.get(tagInstance) != s.Key || i.Tags.get(tagOrganization) != s.Owner.Organization) {
		return nil, drivers.Final(
			fmt.Errorf("the tags of %.40s were changed: restore the tags %s=%s and %s=%s, or run muster machine forget",
				i.ID, tagInstance, s.Key, tagOrganization, s.Owner.Organization))
	}

	// Move the machine's own instance to the front.
	if n := slices.IndexFunc(all, func(i instance) bool {
		return i.ID == s.handle.id || (s.handle.id == "" && !i.terminated())
	}); n > 0 {
		all[0], all[n] = all[n], all[0]
	}

	return all, nil
}

// checkAccount returns a final error if the credentials belong to a different AWS account than the one in the handle.
// It looks for a security group that the handle's account owns, because every VPC has one.
func (s *session) checkAccount(ctx context.Context) error {
	if s.handle.account == "" {
		return nil
	}

	f := filters("owner-id", s.handle.account)
	f["MaxResults"] = "200"
	for range 100 { // a page may be empty
		r, err := s.do(ctx, "DescribeSecurityGroups", f)
		if err != nil || len(r.Groups) > 0 {
			return err
		}

		f["NextToken"] = r.Next
		if r.Next == "" {
			break
		}
	}

	return drivers.Invalid(keyAccess, "the machine is in the account %s, and these keys see nothing of that account in %s",
		s.handle.account, s.handle.region)
}

// checkNotTooNew returns a temporary error if the instance may be too new for EC2 to list. It measures from the
// instance's last known launch time, or from since if there is none.
func (s *session) checkNotTooNew(since time.Time) error {
	if launched, err := time.Parse(time.RFC3339, s.Properties[launchedProperty]); err == nil {
		since = launched
	}

	if age := time.Since(since); age > visibleWithin || age < -visibleWithin {
		return nil
	}

	return fmt.Errorf("EC2 lists no instance for the machine, but may take until %s to list a new one",
		since.Add(visibleWithin).UTC().Format("15:04:05 MST"))
}

// requireInstance returns the instance of a machine that must exist.
func (s *session) requireInstance(ctx context.Context) (instance, error) {
	all, err := s.find(ctx)
	if err != nil {
		return instance{}, err
	}

	if len(all) == 0 {
		if err := s.checkNotTooNew(time.Time{}); err != nil {
			return instance{}, err
		}
	}

	if len(all) == 0 || all[0].terminated() {
		return instance{}, drivers.Final(errors.New("the instance no longer exists"))
	}

	return all[0], nil
}

// Create implements drivers.Driver. It launches the instance unless it exists, starts it if it is stopped, and returns
// a final error if it was terminated. Launching again is safe even if EC2 does not list the instance yet, because the
// client token makes EC2 return the existing one.
func (*Driver) Create(ctx context.Context, c drivers.Call, spec drivers.Spec) (drivers.Machine, error) {
	return withSession(c, func(s *session) (m drivers.Machine, err error) {
		all, err := s.findOrRun(ctx, spec)
		switch {
		// IdempotentInstanceTerminated means that the client token belongs to a terminated instance. The next case reports
		// that.
		case err != nil && codeOf(err) != "IdempotentInstanceTerminated":
			return m, err
		case len(all) == 0:
			return drivers.Machine{State: drivers.Gone},
				drivers.Final(errors.New("the instance was terminated: provision the host for a new one"))
		case all[0].terminated():
			return s.machine(all[0]),
				drivers.Final(fmt.Errorf("the instance was terminated (%s): provision the host for a new one",
					truncate(all[0].Reason)))
		}

		m = s.machine(all[0])
		if m.State == drivers.Stopped { // provisioning was restarted
			_, err = s.do(ctx, "StartInstances", form{"InstanceId.1": all[0].ID})
			m.State = drivers.Starting
			m.Reason = ""
		}

		return m, err
	})
}

func (s *session) findOrRun(ctx context.Context, spec drivers.Spec) ([]instance, error) {
	if all, err := s.find(ctx); err != nil || len(all) > 0 {
		return all, err
	}

	return s.run(ctx, spec)
}

// run launches the instance and returns it. If the handle shows that it was launched before, run never launches again.
// It then returns a temporary error while EC2 may not list the instance yet, and otherwise no instances.
func (s *session) run(ctx context.Context, spec drivers.Spec) ([]instance, error) {
	if s.handle.id != "" {
		return nil, s.checkNotTooNew(time.Time{})
	}

	request, err := s.runRequest(ctx, spec)
	if err != nil {
		return nil, err
	}

	s.Report(drivers.StepStart, "launching "+request["ImageId"]+" as "+request["InstanceType"]+" in "+s.handle.region)
	r, err := s.do(ctx, "RunInstances", request)
	if err != nil {
		return nil, err
	}

	if len(r.Instances) == 0 {
		return nil, errors.New("the response to RunInstances has no instance")
	}

	return r.instances(), nil
}

// Status implements drivers.Driver.
func (*Driver) Status(ctx context.Context, c drivers.Call) (drivers.Machine, error) {
	return withSession(c, func(s *session) (drivers.Machine, error) {
		all, err := s.find(ctx)
		if len(all) > 0 {
			return s.machine(all[0]), nil
		}

		if err != nil {
			return drivers.Machine{}, err
		}

		if err := s.checkNotTooNew(time.Time{}); err != nil {
			return drivers.Machine{}, err
		}

		return drivers.Machine{State: drivers.Gone}, nil
	})
}

// Destroy implements drivers.Driver. It terminates every instance with the machine's tags. If it finds none, it returns
// a temporary error for a few minutes, because an instance whose launch response was lost may still appear.
func (*Driver) Destroy(ctx context.Context, c drivers.Call) error {
	_, err := withSession(c, func(s *session) (*response, error) {
		all, err := s.find(ctx)
		if err != nil {
			return nil, err
		}

		if len(all) == 0 {
			return nil, s.checkNotTooNew(c.Begun)
		}

		for _, i := range all {
			if !i.terminated() {
				_, terminateErr := s.do(ctx, "TerminateInstances", form{"InstanceId.1": i.ID})
				err = cmp.Or(err, terminateErr)
			}
		}

		return nil, err
	})

	return err
}

// Power implements drivers.Power. Off is a forced stop that skips the operating system's shutdown. Pause and Resume are
// not supported, and return a final error.
func (*Driver) Power(ctx context.Context, c drivers.Call, a drivers.Action) error {
	action, known := map[drivers.Action]string{
		drivers.Start:  "StartInstances",
		drivers.Stop:   "StopInstances",
		drivers.Off:    "StopInstances",
		drivers.Reboot: "RebootInstances",
	}[a]

	if !known {
		return drivers.Final(fmt.Errorf("EC2 does not have the action %s", a))
	}

	// Only the error matters, so the response is discarded.
	_, err := withSession(c, func(s *session) (*response, error) {
		i, err := s.requireInstance(ctx)
		if err != nil {
			return nil, err
		}

		f := form{"InstanceId.1": i.ID}
		if a == drivers.Off {
			f["Force"] = "true"
			f["SkipOsShutdown"] = "true"
		}

		return s.do(ctx, action, f)
	})

	return err
}

// Output implements drivers.Outputter. It polls the instance's console until ctx ends or w fails. It returns an error
// from EC2 only if no output has arrived yet.
func (*Driver) Output(ctx context.Context, c drivers.Call, w io.Writer) error {
	_, err := withSession(c, func(s *session) (*response, error) { return nil, s.followConsole(ctx, w) })
	if err != nil && !drivers.IsFinal(err) {
		sleep.For(ctx, pollInterval) // the caller retries immediately, and EC2 limits the request rate
	}

	return err
}

// followConsole writes the console output of the call's machine to w as it appears. EC2 returns the last 64 KiB with
// every request, so only the part that follows the previous response is written.
func (s *session) followConsole(ctx context.Context, w io.Writer) error {
	i, err := s.requireInstance(ctx)
	if err != nil {
		return err
	}

	var seen []byte
	request := form{"InstanceId": i.ID, "Latest": "true"}
	for {
		r, err := s.do(ctx, "GetConsoleOutput", request)
		switch {
		case codeOf(err) == "UnsupportedOperation" && request["Latest"] != "":
			// Older instance types provide only the output of the last boot.
			delete(request, "Latest")
			continue
		// Once output has arrived, errors are ignored and the request is repeated.
		case err != nil && seen == nil:
			return err
		case err == nil && r.Output != "":
			text, _ := base64.StdEncoding.DecodeString(r.Output) // show as much as can be decoded
			text = bytes.Clone(text[max(0, len(text)-64<<10):])
			if _, err := w.Write(unseen(seen, text)); err != nil {
				return err
			}

			seen = text
		}

		if !sleep.For(ctx, pollInterval) {
			return nil
		}
	}
}

// unseen returns the part of the console output text that is new compared to earlier. If the two do not overlap, it
// returns all of text.
func unseen(earlier, text []byte) []byte {
	if rest, ok := bytes.CutPrefix(text, earlier); ok {
		return rest
	}

	end := earlier[max(0, len(earlier)-1024):]
	if at := bytes.LastIndex(text, end); at >= 0 {
		return text[at+len(end):]
	}

	return text
}
