// Package moto runs moto, an independent implementation of the EC2 API, for tests. Moto checks request signatures, and
// enforces the IAM policy from Muster's documentation. A proxy in front of it adds two behaviors of AWS that moto
// lacks, idempotent client tokens and instances that become visible late, and can break connections on demand.
package moto

import (
	"bytes"
	"context"
	"crypto/sha256"
	_ "embed"
	"fmt"
	"io"
	"maps"
	"net"
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"net/url"
	"os"
	"os/exec"
	"regexp"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/aws/aws-sdk-go-v2/aws"
	v4 "github.com/aws/aws-sdk-go-v2/aws/signer/v4"

	"github.com/muster-hq/muster/internal/freeport"
	"github.com/muster-hq/muster/internal/poll"
	"github.com/muster-hq/muster/internal/testenv"
	"github.com/muster-hq/muster/test/pages"
	"github.com/muster-hq/muster/test/site"
)

// The region and the image that a new cloud has.
const (
	Region = "eu-west-1"
	Image  = "ami-0123456789abcdef0"
)

const images = `[{"ami_id": "` + Image + `", "name": "debian", "description": "", "state": "available",
	"public": true, "owner_id": "136693071363",
	"root_device_type": "ebs", "root_device_name": "/dev/sda1", "architecture": "x86_64"}]`

//go:embed parameters.py
var checkParameters string

// Cloud is a running moto behind its proxy.
type Cloud struct {
	// URL is the endpoint of the proxy.
	URL string
	// Keys have the documented policy.
	Keys aws.Credentials

	t     testing.TB
	moto  *url.URL
	admin aws.Credentials

	mu       sync.Mutex
	breaks   func(Request) bool
	hidden   bool
	launches map[string]launch // by client token
	seen     map[string]bool   // actions with the name of a parameter
}

type launch struct {
	request  string
	response *httptest.ResponseRecorder
}

// Request is a request that passes the proxy.
type Request struct {
	// Action is the name of the action, or "DryRun".
	Action string
	// Done says that moto has carried it out.
	Done bool
}

// New starts moto with its proxy on listener, and stops both when the test ends. It creates a user with the policy from
// the documentation in the repository at the given path. At the end of the test, it checks that every parameter the
// proxy saw exists in AWS's model of the API.
func New(t testing.TB, repository string, listener net.Listener) *Cloud {
	t.Helper()
	bin := testenv.Conda(t, "moto")
	dir := t.TempDir()
	c := &Cloud{
		t:        t,
		launches: map[string]launch{},
		seen:     map[string]bool{},
		admin:    aws.Credentials{AccessKeyID: "none", SecretAccessKey: "none"},
	}

	ports, err := freeport.Take("127.0.0.1", 1)
	c.must(err)
	c.must(os.WriteFile(dir+"/images.json", []byte(images), 0o600))
	c.moto = &url.URL{Scheme: "http", Host: fmt.Sprint("127.0.0.1:", ports[0])}
	server := site.NewProcess("moto", dir+"/log", "env",
		"MOTO_AMIS_PATH="+dir+"/images.json", "MOTO_ENABLE_AMI_VALIDATION=1",
		"MOTO_ENABLE_KEYPAIR_VALIDATION=1", "MOTO_EC2_ENABLE_INSTANCE_TYPE_VALIDATION=1",
		bin+"/moto_server", "-p", c.moto.Port())
	c.must(server.Start())
	t.Cleanup(server.Kill)
	c.must(poll.Wait(t.Context(), "moto", 5*time.Minute, func(context.Context) (bool, error) {
		_, err := c.send("iam", "ListUsers")
		return true, err
	}))

	all := pages.Written(t, repository)
	c.Keys = c.addUser("muster", all[slices.IndexFunc(all, func(b pages.Block) bool {
		return strings.Contains(b.Text, "ec2:RunInstances")
	})].Text)
	c.admin = c.addUser("admin",
		`{"Version": "2012-10-17", "Statement": [{"Effect": "Allow", "Action": "*", "Resource": "*"}]}`)
	c.Call("DescribeVpcs") // the first call takes seconds

	// The users exist now, so moto can start to check signatures and policies.
	resp, err := http.Post(c.moto.String()+"/moto-api/reset-auth", "text/plain", strings.NewReader("0"))
	c.must(err)
	resp.Body.Close()
	proxy := &httptest.Server{Listener: listener, Config: &http.Server{Handler: c}}
	proxy.Start()
	c.URL = proxy.URL
	t.Cleanup(func() {
		proxy.Close()
		check := exec.Command(bin+"/python", "-c", checkParameters)
		check.Stdin = strings.NewReader(strings.Join(slices.Sorted(maps.Keys(c.seen)), "\n"))
		if out, err := check.CombinedOutput(); err != nil {
			t.Errorf("requests do not match AWS's model of the API: %v\n%s", err, out)
		}
	})

	return c
}

func (c *Cloud) must(err error) {
	c.t.Helper()
	if err != nil {
		c.t.Fatal(err)
	}
}

func (c *Cloud) addUser(name, policy string) aws.Credentials {
	iam := func(action string, pairs ...string) string {
		out, err := c.send("iam", action, append(pairs, "UserName", name)...)
		c.must(err)
		return out
	}

	iam("CreateUser")
	iam("PutUserPolicy", "PolicyName", name, "PolicyDocument", policy)
	key := iam("CreateAccessKey")
	return aws.Credentials{AccessKeyID: Texts(key, "AccessKeyId")[0], SecretAccessKey: Texts(key, "SecretAccessKey")[0]}
}

// AddInstanceProfile creates an instance profile without a role.
func (c *Cloud) AddInstanceProfile(name string) {
	_, err := c.send("iam", "CreateInstanceProfile", "InstanceProfileName", name)
	c.must(err)
}

// KeysWith returns the keys of a new user who may only do these actions.
func (c *Cloud) KeysWith(actions string) aws.Credentials {
	return c.addUser(fmt.Sprintf("%.8x", sha256.Sum256([]byte(actions))),
		`{"Version": "2012-10-17", "Statement": [{"Effect": "Allow", "Action": "`+actions+`", "Resource": "*"}]}`)
}

// Call does an action as the owner of the account, with pairs of parameter and value, and returns the response.
func (c *Cloud) Call(action string, pairs ...string) string {
	c.t.Helper()
	out, err := c.send("ec2", action, pairs...)
	c.must(err)
	return out
}

// send calls an action of the service ec2 or iam directly on moto, signed as the account's owner, and returns the
// response body. pairs are parameter names and values.
func (c *Cloud) send(service, action string, pairs ...string) (string, error) {
	form := url.Values{
		"Action":  {action},
		"Version": {map[string]string{"ec2": "2016-11-15", "iam": "2010-05-08"}[service]},
	}

	for ; len(pairs) > 1; pairs = pairs[2:] {
		form.Set(pairs[0], pairs[1])
	}

	req, err := http.NewRequest(http.MethodPost, c.moto.String()+"/", strings.NewReader(form.Encode()))
	if err != nil {
		return "", err
	}

	req.Header.Set("Content-Type", "application/x-www-form-urlencoded")
	if err := v4.NewSigner().SignHTTP(context.Background(), c.admin, req,
		fmt.Sprintf("%x", sha256.Sum256([]byte(form.Encode()))), service, Region, time.Now()); err != nil {
		return "", err
	}

	resp, err := http.DefaultClient.Do(req)
	if err != nil {
		return "", err
	}

	defer resp.Body.Close()

	out, err := io.ReadAll(resp.Body)
	if resp.StatusCode != http.StatusOK {
		err = fmt.Errorf("%s: %s: %s", action, resp.Status, out)
	}

	return string(out), err
}

// Texts returns the different texts of all elements with a name.
func Texts(document, element string) (all []string) {
	for _, m := range regexp.MustCompile("<"+element+">([^<]*)<").FindAllStringSubmatch(document, -1) {
		if !slices.Contains(all, m[1]) {
			all = append(all, m[1])
		}
	}

	return all
}

// Instances returns the ids of the instances in a state, in the order of their creation.
func (c *Cloud) Instances(state string) []string {
	c.t.Helper()
	return Texts(c.Call("DescribeInstances", "Filter.1.Name", "instance-state-name", "Filter.1.Value.1", state),
		"instanceId")
}

// Break makes the proxy close the connection when breaks returns true. It is asked before and after each request.
func (c *Cloud) Break(breaks func(Request) bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.breaks = breaks
}

// HasSeen reports whether any request for an action has had a parameter.
func (c *Cloud) HasSeen(action, parameter string) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.seen[action+" "+parameter]
}

// Hide makes DescribeInstances list nothing, as AWS may do after a launch.
func (c *Cloud) Hide(hidden bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.hidden = hidden
}

// ServeHTTP forwards a request to moto. As AWS does, it answers a repeated client token with the first response, or
// with an error if the request differs. It also applies Hide and Break. Requests are handled one at a time, because
// moto's filters are not safe for concurrent use.
func (c *Cloud) ServeHTTP(w http.ResponseWriter, req *http.Request) {
	body, _ := io.ReadAll(req.Body) // moto refuses what is incomplete
	form, _ := url.ParseQuery(string(body))
	r := Request{Action: form.Get("Action")}
	c.mu.Lock()
	defer c.mu.Unlock()

	for name := range form {
		c.seen[r.Action+" "+name] = true
	}

	if form.Has("DryRun") {
		r.Action = "DryRun"
	}

	if c.breaks != nil && c.breaks(r) {
		panic(http.ErrAbortHandler)
	}

	response := httptest.NewRecorder()
	first, repeated := c.launches[form.Get("ClientToken")]
	switch {
	case repeated && first.request == string(body):
		response = first.response
	case repeated:
		http.Error(response, "<Response><Errors><Error><Code>IdempotentParameterMismatch</Code></Error></Errors></Response>",
			http.StatusBadRequest)
	case c.hidden && r.Action == "DescribeInstances":
		response.Body.WriteString("<DescribeInstancesResponse><reservationSet/></DescribeInstancesResponse>")
	default:
		req = req.WithContext(context.WithoutCancel(req.Context()))
		req.Body = io.NopCloser(bytes.NewReader(body))
		httputil.NewSingleHostReverseProxy(c.moto).ServeHTTP(response, req)
		if form.Has("ClientToken") && response.Code == http.StatusOK {
			c.launches[form.Get("ClientToken")] = launch{string(body), response}
		}
	}

	r.Done = true
	if c.breaks != nil && c.breaks(r) {
		panic(http.ErrAbortHandler)
	}

	w.WriteHeader(response.Code)
	_, _ = w.Write(response.Body.Bytes()) // the client reports a broken connection
}
