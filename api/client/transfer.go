package client

import (
	"bytes"
	"context"
	"encoding/base64"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"net/url"

	"github.com/muster-hq/muster/api/spec"
)

// ExportOrganization writes an organization to w as one file (docs/reference/organization-file.md). seal says how to encrypt its secrets.
// After an error, w may have a part of the file, which cannot be imported. It returns the errors of Call.
func (c *Client) ExportOrganization(ctx context.Context, org string, seal spec.ExportRequest, w io.Writer) error {
	body, err := json.Marshal(seal)
	if err != nil {
		return fmt.Errorf("encoding the body of the export: %w", err)
	}
	op := Op{Name: "organizations.export", Params: map[string]string{"org": org}, header: http.Header{"Content-Type": {"application/json"}}}
	return c.Stream(ctx, op, bytes.NewReader(body), int64(len(body)), w)
}

// ImportOrganization creates an organization from a file of size bytes. name is the new name, "" for that in the file. key
// decrypts its secrets: a passphrase or an age key, "" to leave them out. It returns the errors of Call.
func (c *Client) ImportOrganization(ctx context.Context, name, key string, file io.Reader, size int64) (spec.ImportResult, error) {
	op := Op{Name: "organizations.import", Query: url.Values{}, header: http.Header{}}
	if name != "" {
		op.Query.Set("name", name)
	}
	if key != "" {
		op.header.Set(spec.HeaderUnseal, base64.StdEncoding.EncodeToString([]byte(key)))
	}
	var answer bytes.Buffer
	var result spec.ImportResult
	if err := c.Stream(ctx, op, file, size, &answer); err != nil {
		return result, err
	}
	return result, op.decode(answer.Bytes(), &result)
}
