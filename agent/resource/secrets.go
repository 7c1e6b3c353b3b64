package resource

import (
	"context"
	"encoding/json"
	"slices"

	"github.com/muster-hq/muster/internal/resourcetype"
)

// The functions of this file call a resource type with the wanted attributes of a step, and mask the step's secrets in
// the results. So resource types need not know which attributes were rendered from secret settings, except to keep them
// out of arguments.

type secretsKey struct{}

func withSecrets(ctx context.Context, s resourcetype.Secrets) context.Context {
	return context.WithValue(ctx, secretsKey{}, s)
}

// IsSecret reports whether an attribute passed to Check, Apply or Preview was rendered from a secret setting.
func IsSecret(ctx context.Context, attribute string) bool {
	return slices.Contains(SecretsOf(ctx).Attributes, attribute)
}

// SecretsOf returns the secrets of the attributes passed to Check, Apply or Preview. A resource type needs them only to
// mask what it stores.
func SecretsOf(ctx context.Context) resourcetype.Secrets {
	secrets, _ := ctx.Value(secretsKey{}).(resourcetype.Secrets)
	return secrets
}

// Check calls c.Check and masks secrets. If nothing else differs, it also compares the SELinux labels of a FileOwner.
func Check(ctx context.Context, c Type, id string, want json.RawMessage) (Diff, error) {
	want, secrets := resourcetype.CutSecrets(want)
	d, err := c.Check(withSecrets(ctx, secrets), id, want)
	if err != nil || !d.Empty() {
		return d.masked(secrets), secrets.MaskError(err)
	}

	wrong, err := findWrongLabels(ctx, c, id, want)
	if len(wrong) > 0 {
		d = LabelDiff(wrong)
	}

	return d.masked(secrets), secrets.MaskError(err)
}

// Apply calls c.Apply and masks secrets. It also corrects the SELinux labels of a FileOwner.
func Apply(ctx context.Context, c Type, id string, want json.RawMessage) (Diff, error) {
	want, secrets := resourcetype.CutSecrets(want)
	d, err := c.Apply(withSecrets(ctx, secrets), id, want)
	if err != nil {
		return d.masked(secrets), secrets.MaskError(err)
	}

	corrected, err := correctLabels(ctx, c, id, want)
	if d.Empty() && len(corrected) > 0 {
		d = LabelDiff(corrected)
	}

	return d.masked(secrets), secrets.MaskError(err)
}

// Claim calls c.Claim and masks secrets in its error.
func Claim(ctx context.Context, c Claimer, id string, want json.RawMessage) error {
	want, secrets := resourcetype.CutSecrets(want)
	return secrets.MaskError(c.Claim(ctx, id, want))
}

// Record calls c.Record and masks secrets in its error.
func Record(ctx context.Context, c Restorer, id string, want json.RawMessage, copies Copies) (Original, error) {
	want, secrets := resourcetype.CutSecrets(want)
	original, err := c.Record(ctx, id, want, copies)
	return original, secrets.MaskError(err)
}

// Preview calls c.Preview and masks secrets.
func Preview(ctx context.Context, c Previewer, id string, want json.RawMessage) error {
	want, secrets := resourcetype.CutSecrets(want)
	return secrets.MaskError(c.Preview(withSecrets(ctx, secrets), id, want))
}

// Explain calls c.Explain unless the resource has secrets.
func Explain(ctx context.Context, c Explainer, id string, want json.RawMessage, observed State) {
	if _, secrets := resourcetype.CutSecrets(want); len(secrets.Attributes) == 0 {
		c.Explain(ctx, id, want, observed)
	}
}

func (d Diff) masked(s resourcetype.Secrets) Diff {
	d.Expected = s.MaskState(d.Expected)
	d.Observed = s.MaskState(d.Observed)
	d.Context = s.MaskState(d.Context)
	return d
}
