package serve

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"net/http"
	"net/netip"
	"net/url"
	"strings"
	"time"

	"github.com/muster-hq/muster/api/spec"
	"github.com/muster-hq/muster/cluster"
	"github.com/muster-hq/muster/cluster/backup"
	"github.com/muster-hq/muster/core/record/auditexport"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
)

// auditConfig configures the export of audit records. With a CredentialsFile the URL is an S3 bucket, and otherwise an
// HTTPS endpoint.
type auditConfig struct {
	URL, CredentialsFile, Region, TokenFile string
}

// lossWarningAge is how long the cluster's status warns about audit records that were not exported.
const lossWarningAge = 7 * day

// define registers the settings of the export and their validation in s.
func (c *auditConfig) define(s *settings) {
	s.StringVar(&c.URL, "audit-url", "", "where the leader sends signed audit records, the same on all nodes: an HTTPS "+
		"endpoint, or with --audit-credentials-file an S3 bucket as https://HOST/BUCKET[/PREFIX] (default: none)")
	s.StringVar(&c.CredentialsFile, "audit-credentials-file", "",
		"`file` with aws_access_key_id and aws_secret_access_key, if --audit-url is an S3 bucket")
	s.StringVar(&c.Region, "audit-region", "",
		"region of the --audit-url bucket (default: from its host name or the server)")
	s.StringVar(&c.TokenFile, "audit-token-file", "", "`file` with a bearer token, if --audit-url is an HTTPS endpoint")
	s.check(func() error { return c.validate() })
}

func (c auditConfig) validate() error {
	switch {
	case c == auditConfig{}:
		return nil
	case c.URL == "":
		return errors.New("--audit-credentials-file, --audit-region and --audit-token-file need --audit-url: " +
			"without it nothing is exported")
	case c.CredentialsFile == "" && c.Region != "":
		return errors.New("--audit-region is for an S3 bucket, which also needs --audit-credentials-file")
	case c.CredentialsFile == "":
		return validateAuditEndpoint(c.URL)
	case c.TokenFile != "":
		return errors.New("specify --audit-credentials-file for an S3 bucket or --audit-token-file for an HTTPS endpoint, " +
			"but not both")
	}

	if _, err := backup.ParseLocation(c.URL, "audit"); err != nil {
		return fmt.Errorf("--audit-url: %w", err)
	}

	return nil
}

// validateAuditEndpoint checks the URL of an HTTPS endpoint. Its errors don't quote the URL, which may have a password.
func validateAuditEndpoint(text string) error {
	u, err := url.Parse(text)
	if err != nil || u.Hostname() == "" {
		return errors.New("--audit-url: specify a URL like https://logs.example.org/muster")
	}

	// The URL appears in the cluster's status and in logs.
	if u.User != nil || u.RawQuery != "" || u.Fragment != "" {
		return errors.New("--audit-url must not have credentials or parameters: put a token in --audit-token-file")
	}

	address, _ := netip.ParseAddr(u.Hostname())
	if u.Scheme != "https" && (u.Scheme != "http" || !address.IsLoopback()) {
		return errors.New("--audit-url: an endpoint must use https, unless its host is a loopback address")
	}

	return nil
}

// exportAudit is the leader's background task that sends audit records to --audit-url, if that is set.
func (d *duties) exportAudit(ctx context.Context, lead *cluster.Lead, n *cluster.Node) error {
	if d.cfg.Audit.URL == "" {
		return nil
	}

	exporter := auditexport.Exporter{
		Store:     lead,
		Log:       d.log.With("part", "audit export"),
		Cluster:   n.ClusterID(),
		URL:       d.cfg.Audit.URL,
		Upload:    d.cfg.postAuditBatch,
		MaxUnsent: auditexport.MaxUnsent,
	}

	if d.cfg.Audit.CredentialsFile != "" {
		exporter.Upload = d.cfg.putAuditBatch
	}

	return exporter.Run(ctx)
}

// putAuditBatch stores a batch in the S3 bucket. It opens the bucket each time, so that new credentials take effect.
func (c config) putAuditBatch(ctx context.Context, name string, batch []byte) error {
	location, locationErr := backup.ParseLocation(c.Audit.URL, "audit")
	credentials, err := backup.ParseCredentials(c.secrets.auditBucket.get())
	if err := errors.Join(locationErr, err); err != nil {
		return err
	}

	bucket, err := backup.Open(location, c.Audit.Region, credentials)
	if err != nil {
		return err
	}

	defer bucket.Close()

	return bucket.Create(ctx, name, spec.MediaLines, batch)
}

// postAuditBatch sends a batch to the HTTPS endpoint.
func (c config) postAuditBatch(ctx context.Context, name string, batch []byte) error {
	req, err := http.NewRequestWithContext(ctx, http.MethodPost, c.Audit.URL, bytes.NewReader(batch))
	if err != nil {
		return err
	}

	req.Header.Set("Content-Type", spec.MediaLines)
	req.Header.Set("Muster-Audit-Batch", name)
	if token := strings.TrimSpace(c.secrets.auditToken.get()); token != "" {
		req.Header.Set("Authorization", "Bearer "+token)
	}

	// A redirect could turn the request into a GET, whose success would look like a delivery.
	client := http.Client{CheckRedirect: func(*http.Request, []*http.Request) error { return http.ErrUseLastResponse }}
	response, err := client.Do(req)
	if err != nil {
		return err
	}

	defer response.Body.Close() //nolint:errcheck // only the status matters

	if response.StatusCode/100 != 2 {
		return fmt.Errorf("%s responded with status %d: check the endpoint and --audit-token-file",
			c.Audit.URL, response.StatusCode)
	}

	return nil
}

// row returns the state of the export. It is empty until the leader has started to export to this node's URL.
func (c auditConfig) row(r state.Reader) *model.AuditExportRow {
	if row, ok := state.Get[model.AuditExportRow](r, model.AuditExportKey); ok && row.URL == c.URL {
		return row
	}

	return &model.AuditExportRow{}
}

// status describes the export. It returns nil if the export is off, and if this node can't decrypt the state yet.
func (c auditConfig) status(r state.Reader) (status *spec.AuditExport) {
	if c.URL == "" {
		return nil
	}

	var row *model.AuditExportRow
	if catchUnreadable(func() { row = c.row(r) }) != nil {
		return nil
	}

	status = &spec.AuditExport{
		Location: c.URL,
		Time:     model.FormatTime(row.LastTime),
		Error:    row.Error,
		Lost:     row.Lost,
		LostTime: model.FormatTime(row.LostTime),
	}

	if row.Seed != nil {
		status.PublicKey = auditexport.PublicKey(row)
	}

	if row.Last.Batch > 0 {
		status.Batch = auditexport.BatchName(row.Chain, row.Last.Batch)
	}

	return status
}

// auditWarnings returns the problems of an export, which may be nil.
func auditWarnings(status *spec.AuditExport, now time.Time) (warnings []string) {
	if status == nil {
		return nil
	}

	last, _ := model.ParseTime("time", status.Time) // zero before the first batch
	switch {
	case status.Error != "":
		warnings = append(warnings, "audit records are not being exported, and will be retried: "+status.Error)
	case status.PublicKey == "" || (!last.IsZero() && now.Sub(last) > 2*auditexport.EmptyInterval):
		warnings = append(warnings,
			"audit records are not being exported: start the leader with the same --audit-url as this node")
	}

	if lost, _ := model.ParseTime("time", status.LostTime); status.Lost > 0 && now.Sub(lost) < lossWarningAge {
		warnings = append(warnings, fmt.Sprintf(
			"%d audit records were dropped before they could be exported, most recently at %s", status.Lost, timeText(lost)))
	}

	return warnings
}
