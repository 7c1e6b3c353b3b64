package serve

import (
	"errors"
	"net/url"
	"testing"

	"github.com/muster-hq/muster/core/change/orchestrate"
	"github.com/muster-hq/muster/core/tenant/access"
	"github.com/muster-hq/muster/core/tenant/account"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
	"github.com/muster-hq/muster/fsm/state/statetest"
)

func TestAccessKeyWorksOnlyWhileItsOwnerIsAnAdministrator(t *testing.T) {
	db := statetest.New(t, orchestrate.Tables()...)
	var org *model.OrganizationRow
	err := db.Update(t.Context(), func(tx *state.Tx) (err error) {
		org, err = orchestrate.CreateOrganization(tx, model.Organization{Name: "acme"}, "BOB", false)
		return errors.Join(err, state.Put(tx, &model.UserRow{ID: "BOB", Username: "bob"}),
			access.RecordOwners(tx, model.Actor{UserID: "BOB"}))
	})
	if err != nil {
		t.Fatal(err)
	}

	query := url.Values{"org_name": {"acme"}, "access_key": {org.AccessKey}, "secret_key": {org.SecretKey}}
	if _, ok := organizationOfAccessKeys(db.Local(), query); !ok {
		t.Fatal("the keys of an administrator are refused")
	}

	err = db.Update(t.Context(), func(tx *state.Tx) error {
		_, err := account.UpdateUser(tx, "BOB", []byte(`{"disabled": true}`))
		return err
	})
	if _, ok := organizationOfAccessKeys(db.Local(), query); err != nil || ok {
		t.Errorf("the keys work although their owner is disabled, or disabling failed: %v", err)
	}
}
