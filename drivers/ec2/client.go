package ec2

import (
	"bytes"
	"cmp"
	"context"
	"crypto/sha256"
	"encoding/xml"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/aws/aws-sdk-go-v2/aws"
	v4 "github.com/aws/aws-sdk-go-v2/aws/signer/v4"

	"github.com/muster-hq/muster/drivers"
	"github.com/muster-hq/muster/internal/redact"
)

const (
	apiVersion     = "2016-11-15"
	requestTimeout = time.Minute

	// A tenant chooses the endpoint, so what it sends is bounded.
	maxResponse = 4 << 20 // bytes
	maxItems    = 20000   // in a response, and objects in a list
	maxText     = 256     // bytes of a name or an id
)

// session holds the credentials and the HTTP transport for one call of the driver.
type session struct {
	drivers.Call
	handle   handle
	endpoint string
	keys     aws.Credentials
	http     *http.Transport // follows no redirect and uses no proxy
}

// open validates the credentials, region and endpoint, and returns a session without contacting EC2. The region in the
// call's handle takes precedence over the settings, so that a machine is still found after they change. All problems
// are joined in one error.
func open(c drivers.Call) (*session, error) {
	s := &session{Call: c, handle: parseHandle(c.Handle)}
	s.keys = aws.Credentials{
		AccessKeyID:     drivers.Text(c.Settings, keyAccess),
		SecretAccessKey: drivers.Text(c.Settings, keySecret),
	}

	var errs [4]error
	if s.keys.AccessKeyID == "" || strings.ContainsFunc(s.keys.AccessKeyID, func(r rune) bool {
		return r <= ' ' || r > '~'
	}) {
		errs[0] = drivers.Invalid(keyAccess, "specify the id of an access key; the server's own credentials are never used")
	}

	if s.keys.SecretAccessKey == "" {
		errs[1] = drivers.Invalid(keySecret, "specify the secret of the access key")
	}

	if s.handle.region == "" {
		s.handle.region, errs[2] = regionOf(c.Settings)
	}

	// The region becomes part of the endpoint's host name, so validate one from the handle too.
	if errs[2] == nil && (s.handle.region == "" || s.handle.region != regionIn(s.handle.region)) {
		errs[2] = drivers.Invalid(keyRegion, "specify a region like eu-west-1, or set %s", keyZone)
	}

	s.endpoint, errs[3] = endpointOf(c.Settings, s.handle.region)

	// Reach restricts the addresses to which the organization's platforms may connect.
	s.http = &http.Transport{DialContext: c.Reach.DialContext, DisableCompression: true, MaxResponseHeaderBytes: 32 << 10}
	return s, errors.Join(errs[:]...)
}

func (s *session) close() { s.http.CloseIdleConnections() }

// withSession opens a session for a call, passes it to do, and closes it.
func withSession[T any](c drivers.Call, do func(*session) (T, error)) (none T, err error) {
	s, err := open(c)
	if err != nil {
		return none, err
	}
	defer s.close()
	return do(s)
}

// form holds the parameters of a request.
type form map[string]string

// filters returns a form with filters, from pairs of name and value. Wildcards in the values have no special meaning.
func filters(pairs ...string) form {
	f := form{}
	literal := strings.NewReplacer(`\`, `\\`, `*`, `\*`, `?`, `\?`)
	for i := range len(pairs) / 2 {
		f[fmt.Sprintf("Filter.%d.Name", i+1)] = pairs[2*i]
		f[fmt.Sprintf("Filter.%d.Value.1", i+1)] = literal.Replace(pairs[2*i+1])
	}

	return f
}

// tag adds the n-th specification of tags, for a type of resource.
func (f form) tag(n int, resource string, tags []tag) {
	prefix := "TagSpecification." + strconv.Itoa(n)
	f[prefix+".ResourceType"] = resource
	for i, t := range tags {
		f[fmt.Sprintf("%s.Tag.%d.Key", prefix, i+1)] = t.Key
		f[fmt.Sprintf("%s.Tag.%d.Value", prefix, i+1)] = t.Value
	}
}

// do signs and sends one request to EC2's query API, and decodes the response. It omits empty parameters and never
// retries, because provisioning repeats the whole call. A tenant chooses the endpoint, so the response is limited in
// size and charged to the organization's share of memory.
func (s *session) do(ctx context.Context, action string, f form) (*response, error) {
	values := url.Values{"Action": {action}, "Version": {apiVersion}}
	for name, value := range f {
		if value != "" {
			values.Set(name, value)
		}
	}

	ctx, cancel := context.WithTimeout(ctx, requestTimeout)
	defer cancel()

	body := values.Encode()
	req, err := http.NewRequestWithContext(ctx, http.MethodPost, s.endpoint, strings.NewReader(body))
	if err != nil {
		return nil, drivers.Invalid(keyEndpoint, "%v", err)
	}

	req.Header.Set("Content-Type", "application/x-www-form-urlencoded; charset=utf-8")
	if err := v4.NewSigner().SignHTTP(ctx, s.keys, req, fmt.Sprintf("%x", sha256.Sum256([]byte(body))),
		"ec2", s.handle.region, time.Now()); err != nil {
		return nil, fmt.Errorf("sign %s: %w", action, err)
	}

	resp, err := s.http.RoundTrip(req)
	if err != nil {
		return nil, s.unreachable(err)
	}
	defer resp.Body.Close()

	// The extra byte lets decode detect a response that is too large.
	counted := &countedReader{Reader: io.LimitReader(resp.Body, maxResponse+1), Call: s.Call}
	defer counted.release()

	data, err := io.ReadAll(counted)
	if err != nil {
		return nil, s.unreachable(err)
	}

	// EC2's errors quote invalid values, and the user data contains the enrollment token.
	if secret := f["UserData"]; secret != "" {
		data = []byte(redact.Text(string(data), secret))
	}

	return s.decode(action, resp.StatusCode, data)
}

// addressKey returns the key of the setting that determines the endpoint, for use in errors.
func (s *session) addressKey() string {
	if drivers.Text(s.Settings, keyEndpoint) != "" {
		return keyEndpoint
	}

	return keyRegion
}

func (s *session) unreachable(err error) error {
	if drivers.IsFinal(err) {
		return drivers.Invalid(s.addressKey(), "%v", err)
	}

	return drivers.Unavailable(s.addressKey(), "EC2 does not answer: %.300v", err.Error())
}

// countedReader charges the bytes that it reads to the organization's share of the node's memory.
type countedReader struct {
	io.Reader
	drivers.Call
	taken int
}

// Read implements io.Reader.
func (r *countedReader) Read(p []byte) (int, error) {
	n, err := r.Reader.Read(p)
	if r.Memory != nil && n > 0 {
		if !r.Memory.Take(n, r.Owner.Organization) {
			return 0, errors.New("the responses of the organization's platforms use too much memory now")
		}

		r.taken += n
	}

	return n, err
}

// release returns the bytes that were read to the organization's share of memory.
func (r *countedReader) release() {
	if r.taken > 0 {
		r.Memory.Add(-r.taken, r.Owner.Organization)
	}
}

// decode parses the response to an action. It returns an error if EC2 reports one, or if the data is too large or does
// not come from EC2. Tags are counted before parsing, to limit the memory that decoding takes.
func (s *session) decode(action string, status int, data []byte) (*response, error) {
	if len(data) > maxResponse || bytes.Count(data, []byte("<")) > 20*maxItems ||
		bytes.Count(data, []byte("item")) > 2*maxItems {
		return nil, drivers.Invalid(s.addressKey(), "the response to %s is too large", action)
	}

	var r response
	err := xml.Unmarshal(data, &r)
	failure := cmp.Or(r.Failure, r.GatewayFailure)
	switch {
	case err == nil && status == http.StatusOK && r.XMLName.Local == action+"Response":
		return &r, nil
	case err == nil && failure.Code != "":
		return nil, classify(action, status, failure)
	case status >= 500 || status == http.StatusTooManyRequests || (status == http.StatusOK && err != nil):
		return nil, drivers.Unavailable(s.addressKey(),
			"%s: the response has the status %d, and is not from EC2", action, status)
	}

	return nil, drivers.Invalid(s.addressKey(), "%s: the response has the status %d, and is not from EC2", action, status)
}

// apiError is an error that EC2 reports.
type apiError struct{ Code, Message string }

// Error implements error.
func (e apiError) Error() string {
	message, _, _ := strings.Cut(e.Message, " Encoded authorization failure message")
	return fmt.Sprintf("%.400s (%.60s)", message, e.Code)
}

// codeOf returns the code of an error of EC2, or "".
func codeOf(err error) string {
	e, _ := errors.AsType[apiError](err)
	return e.Code
}

// classify converts an error from EC2 to a driver error. Server errors, throttling and states that resolve by
// themselves are temporary, and everything else is final.
func classify(action string, status int, e apiError) error {
	is := func(codes ...string) bool { return slices.Contains(codes, e.Code) }
	switch {
	case is("AuthFailure", "SignatureDoesNotMatch", "InvalidClientTokenId"):
		return drivers.Invalid(keyAccess, "EC2 refuses it, or %s: %v", keySecret, e)
	case is("UnauthorizedOperation", "AccessDenied"):
		return drivers.Invalid(keyAccess, "its IAM policy must allow ec2:%s: %v", action, e)
	case status >= 500, status == http.StatusTooManyRequests, is("RequestLimitExceeded", "Throttling", "RequestExpired",
		"InsufficientInstanceCapacity", "IncorrectInstanceState", "IncorrectState",
		"IdempotentParameterMismatch", "InvalidAMIName.Duplicate"):
		return fmt.Errorf("%s: %w", action, e)
	}

	return drivers.Final(fmt.Errorf("%s: %w", action, e))
}

// response holds the fields that the driver reads, for all actions. RunInstances returns the fields of a single
// reservation.
type response struct {
	XMLName        xml.Name
	Failure        apiError `xml:"Errors>Error"`
	GatewayFailure apiError `xml:"Error"`

	reservation
	Reservations []reservation `xml:"reservationSet>item"`
	Images       []image       `xml:"imagesSet>item"`
	Groups       []struct {
		ID    string `xml:"groupId"`
		Name  string `xml:"groupName"`
		Owner string `xml:"ownerId"`
	} `xml:"securityGroupInfo>item"`
	Subnets []struct {
		VPC  string `xml:"vpcId"`
		Zone string `xml:"availabilityZone"`
	} `xml:"subnetSet>item"`
	VPCs          []string `xml:"vpcSet>item>vpcId"`
	Zones         []string `xml:"availabilityZoneInfo>item>zoneName"`
	KeyPairs      []string `xml:"keySet>item>keyName"`
	Architectures []string `xml:"instanceTypeSet>item>processorInfo>supportedArchitectures>item"`
	ImageID       string   `xml:"imageId"`
	Output        string   `xml:"output"`
	Next          string   `xml:"nextToken"`
}

type reservation struct {
	Owner     string     `xml:"ownerId"`
	Instances []instance `xml:"instancesSet>item"`
}

// Keys of the tags on what the driver creates.
const (
	tagInstance     = "muster:instance"
	tagCluster      = "muster:cluster"
	tagOrganization = "muster:organization"
	tagImage        = "muster:image" // identifies the request that made an image
	tagName         = "Name"
)

type tag struct {
	Key   string `xml:"key"`
	Value string `xml:"value"`
}

type tags []tag

func (all tags) get(key string) string {
	if i := slices.IndexFunc(all, func(t tag) bool { return t.Key == key }); i >= 0 {
		return truncate(all[i].Value)
	}

	return ""
}

func (all tags) owner() drivers.Owner {
	return drivers.Owner{Cluster: all.get(tagCluster), Organization: all.get(tagOrganization)}
}

func (s *session) ownTags(more ...tag) tags {
	return append(tags{{tagCluster, s.Owner.Cluster}, {tagOrganization, s.Owner.Organization}}, more...)
}

// truncate returns a copy of at most maxText bytes of a string from a response, as valid UTF-8.
func truncate(text string) string {
	return strings.Clone(strings.ToValidUTF8(text[:min(len(text), maxText)], ""))
}

// eachPage calls visit for each page of a list.
func (s *session) eachPage(ctx context.Context, action string, f form, visit func(*response)) error {
	const pageSize = 200
	f["MaxResults"] = strconv.Itoa(pageSize)
	objects := 0
	for pages := 0; pages < maxItems/pageSize && objects < maxItems; pages++ {
		r, err := s.do(ctx, action, f)
		if err != nil {
			return err
		}

		objects += len(r.Images) + len(r.instances())
		visit(r)
		if r.Next == "" {
			return nil
		}

		f["NextToken"] = r.Next
	}

	return drivers.Final(fmt.Errorf("%s: the region has more than %d objects", action, maxItems))
}
