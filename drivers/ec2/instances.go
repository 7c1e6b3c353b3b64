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

// machine converts an instance. One that is stopping still counts as running.
func (s *session) machine(i instance) drivers.Machine {
	m := drivers.Machine{
		Handle: handle{s.at.region, cut(i.account), cut(i.ID)}.String(),
		State:  drivers.Running,
		Properties: map[string]string{
			"ec2.instanceId":       cut(i.ID),
			"ec2.availabilityZone": cut(i.Zone),
			launchedProperty:       cut(i.Launched),
			"publicDnsName":        cut(i.DNSName),
			"publicIp":             cut(i.PublicIP),
			"ip.eth0":              cut(i.PrivateIP),
		},
	}

	switch {
	case i.terminated():
		m.State = drivers.Gone
		m.Reason = cut(i.Reason)
	case i.State == "stopped":
		m.State = drivers.Stopped
		m.Reason = cut(i.Reason)
	case i.State == "pending":
		m.State = drivers.Starting
	}

	return m
}

// find returns the instances with the call's key and organization, also terminated ones. The first is the machine. It
// returns none only if the keys are those of the machine's account.
func (s *session) find(ctx context.Context) ([]instance, error) {
	if s.Key == "" {
		return nil, drivers.Final(errors.New("the call names no machine"))
	}

	f := filters("tag:"+tagInstance, s.Key, "tag:"+tagOrganization, s.Owner.Organization)
	r, err := s.do(ctx, "DescribeInstances", f)
	if err == nil && len(r.instances()) == 0 && s.at.id != "" { // somebody may have deleted the tags
		r, err = s.do(ctx, "DescribeInstances", filters("instance-id", s.at.id))
	}

	if err != nil {
		return nil, err
	}

	all := r.instances()
	if len(all) == 0 {
		return nil, s.checkAccount(ctx)
	}

	if i := all[0]; !i.terminated() &&
		(i.Tags.get(tagInstance) != s.Key || i.Tags.get(tagOrganization) != s.Owner.Organization) {
		return nil, drivers.Final(
			fmt.Errorf("the tags of %.40s were changed: give it %s=%s and %s=%s again, or run muster machine forget",
				i.ID, tagInstance, s.Key, tagOrganization, s.Owner.Organization))
	}

	if n := slices.IndexFunc(all, func(i instance) bool {
		return i.ID == s.at.id || (s.at.id == "" && !i.terminated())
	}); n > 0 {
		all[0], all[n] = all[n], all[0]
	}

	return all, nil
}

// checkAccount returns an error if the keys are of another account than the handle. Every VPC has a security group,
// which names its owner.
func (s *session) checkAccount(ctx context.Context) error {
	if s.at.account == "" {
		return nil
	}

	f := filters("owner-id", s.at.account)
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
		s.at.account, s.at.region)
}

// notYetVisible returns a temporary error while EC2 may have an instance that it does not list.
func (s *session) notYetVisible(since time.Time) error {
	if launched, err := time.Parse(time.RFC3339, s.Properties[launchedProperty]); err == nil {
		since = launched
	}

	if age := time.Since(since); age > visibleWithin || age < -visibleWithin {
		return nil
	}

	return fmt.Errorf("EC2 lists no instance for the machine, but may take until %s to list a new one",
		since.Add(visibleWithin).UTC().Format("15:04:05 MST"))
}

// existing returns the instance of a machine that must exist.
func (s *session) existing(ctx context.Context) (instance, error) {
	all, err := s.find(ctx)
	if err == nil && len(all) == 0 {
		err = s.notYetVisible(time.Time{})
	}

	if err != nil || len(all) == 0 || all[0].terminated() {
		return instance{}, cmp.Or(err, drivers.Final(errors.New("the instance no longer exists")))
	}

	return all[0], nil
}

// Create implements drivers.Driver. The client token makes EC2 return an instance that it does not list yet.
func (*Driver) Create(ctx context.Context, c drivers.Call, spec drivers.Spec) (drivers.Machine, error) {
	return with(c, func(s *session) (m drivers.Machine, err error) {
		all, err := s.find(ctx)
		if err == nil && len(all) == 0 {
			all, err = s.run(ctx, spec)
		}

		switch {
		case err != nil && codeOf(err) != "IdempotentInstanceTerminated":
			return m, err
		case len(all) == 0:
			return drivers.Machine{State: drivers.Gone},
				drivers.Final(errors.New("the instance was terminated: provision the host for a new one"))
		case all[0].terminated():
			return s.machine(all[0]),
				drivers.Final(fmt.Errorf("the instance was terminated (%s): provision the host for a new one", cut(all[0].Reason)))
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

// run launches the instance, unless the handle says that it was launched before.
func (s *session) run(ctx context.Context, spec drivers.Spec) ([]instance, error) {
	if s.at.id != "" {
		return nil, s.notYetVisible(time.Time{})
	}

	request, err := s.runRequest(ctx, spec)
	if err != nil {
		return nil, err
	}

	s.Report(drivers.StepStart, "launching "+request["ImageId"]+" as "+request["InstanceType"]+" in "+s.at.region)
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
	return with(c, func(s *session) (drivers.Machine, error) {
		all, err := s.find(ctx)
		if len(all) > 0 {
			return s.machine(all[0]), nil
		}

		if err = cmp.Or(err, s.notYetVisible(time.Time{})); err != nil {
			return drivers.Machine{}, err
		}

		return drivers.Machine{State: drivers.Gone}, nil
	})
}

// Destroy implements drivers.Driver. If the response to RunInstances was lost, an instance may become visible later.
func (*Driver) Destroy(ctx context.Context, c drivers.Call) error {
	_, err := with(c, func(s *session) (*response, error) {
		all, err := s.find(ctx)
		if err != nil || len(all) == 0 {
			return nil, cmp.Or(err, s.notYetVisible(c.Begun))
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

// Power implements drivers.Power.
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

	_, err := with(c, func(s *session) (*response, error) {
		i, err := s.existing(ctx)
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

// Output implements drivers.Outputter. EC2 returns the last 64 KiB each time, so what was written before is left out.
// It ends with ctx, or with an error before the first output.
func (*Driver) Output(ctx context.Context, c drivers.Call, w io.Writer) error {
	_, err := with(c, func(s *session) (*response, error) {
		i, err := s.existing(ctx)
		if err != nil {
			return nil, err
		}

		var seen []byte
		for f := (form{"InstanceId": i.ID, "Latest": "true"}); ; {
			r, err := s.do(ctx, "GetConsoleOutput", f)
			switch {
			case codeOf(err) == "UnsupportedOperation" && f["Latest"] != "": // old types only have the output of the last boot
				delete(f, "Latest")
				continue
			case err != nil && seen == nil:
				return nil, err
			case err == nil && r.Output != "":
				text, _ := base64.StdEncoding.DecodeString(r.Output) // what can be decoded is shown
				text = bytes.Clone(text[max(0, len(text)-64<<10):])
				if _, err := w.Write(unseen(seen, text)); err != nil {
					return nil, err
				}

				seen = text
			}

			if !pause(ctx) {
				return nil, nil
			}
		}
	})
	if err != nil && !drivers.IsFinal(err) {
		pause(ctx) // the caller tries again at once, and EC2 limits the rate of requests
	}

	return err
}

// unseen returns the part of text that follows the end of an earlier one.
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

// pause waits for the next query, and reports false if ctx has ended.
func pause(ctx context.Context) bool {
	select {
	case <-time.After(pollEvery):
		return true
	case <-ctx.Done():
		return false
	}
}
