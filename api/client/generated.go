// Code generated from the route table by go generate ./api/spec. DO NOT EDIT.

package client

import (
	"context"
	"io"
	"time"

	"github.com/muster-hq/muster/api/spec"
	"github.com/muster-hq/muster/fsm/model"
)

// VerifyAccount checks the credentials. With a one-time code it opens a session.
//
//	GET /account/_verify
func (c *Client) VerifyAccount(ctx context.Context, opts ...Option) (spec.Verification, error) {
	return result[spec.Verification](ctx, c.request("account.verify", "", opts))
}

// ListOrganizations returns every organization that the caller may see.
//
//	GET /organizations
//
// Options:
//   - [WithSecretOnly]: Show only secret settings.
//   - [WithNoSecret]: Omit secret settings.
//   - [WithObfuscate]: Mask secret values.
func (c *Client) ListOrganizations(ctx context.Context, opts ...Option) ([]model.Organization, error) {
	return items[model.Organization](ctx, c.request("organizations.list", "", opts))
}

// CreateOrganization creates the organization in the body.
//
//	POST /organizations
//
// Options:
//   - [WithPopulate]: Also create an example environment, platform, distribution and application.
func (c *Client) CreateOrganization(ctx context.Context, body model.Organization, opts ...Option) (model.Organization, error) {
	return result[model.Organization](ctx, c.request("organizations.create", "", opts).json(body))
}

// GetOrganization returns one organization.
//
//	GET /organizations/{org}
//
// Options:
//   - [WithSecretOnly]: Show only secret settings.
//   - [WithNoSecret]: Omit secret settings.
//   - [WithObfuscate]: Mask secret values.
func (c *Client) GetOrganization(ctx context.Context, org string, opts ...Option) (model.Organization, error) {
	return result[model.Organization](ctx, c.request("organizations.show", "", opts, org))
}

// UpdateOrganization updates one organization. Fields that the body omits stay unchanged. It ignores settings, which have their own routes.
//
//	PUT /organizations/{org}
//
// Options:
//   - [WithForce]: Apply all affected resources to their hosts again, even if nothing differs.
func (c *Client) UpdateOrganization(ctx context.Context, org string, body model.Organization, opts ...Option) (model.Organization, error) {
	return result[model.Organization](ctx, c.request("organizations.update", "", opts, org).json(body))
}

// DeleteOrganization deletes one organization.
//
//	DELETE /organizations/{org}
//
// Options:
//   - [WithKeepMachines]: Delete it even if it has machines. They keep running as they are, and their agents lose access.
func (c *Client) DeleteOrganization(ctx context.Context, org string, opts ...Option) error {
	return c.request("organizations.delete", "", opts, org).run(ctx)
}

// ResetAccess replaces the access key and secret key of an organization.
//
//	POST /organizations/{org}/access
func (c *Client) ResetAccess(ctx context.Context, org string, opts ...Option) (model.Access, error) {
	return result[model.Access](ctx, c.request("access.set", "", opts, org))
}

// ListOrganizationGroups returns the groups of the organization.
//
//	GET /organizations/{org}/groups
func (c *Client) ListOrganizationGroups(ctx context.Context, org string, opts ...Option) ([]model.Group, error) {
	return items[model.Group](ctx, c.request("groups.list", "", opts, org))
}

// GetOrganizationGroup returns a group of the organization.
//
//	GET /organizations/{org}/groups/{group}
//
// Options:
//   - [WithSecretOnly]: Show only secret settings.
//   - [WithNoSecret]: Omit secret settings.
//   - [WithObfuscate]: Mask secret values.
func (c *Client) GetOrganizationGroup(ctx context.Context, org string, group string, opts ...Option) (model.Group, error) {
	return result[model.Group](ctx, c.request("groups.show", "", opts, org, group))
}

// UpdateOrganizationGroup replaces the members of a group of the organization.
//
//	PUT /organizations/{org}/groups/{group}
//
// Options:
//   - [WithForce]: Apply all affected resources to their hosts again, even if nothing differs.
func (c *Client) UpdateOrganizationGroup(ctx context.Context, org string, group string, body model.Group, opts ...Option) (model.Group, error) {
	return result[model.Group](ctx, c.request("groups.update", "", opts, org, group).json(body))
}

// GetOrganizationGroupTree returns the groups of the organization and of everything in it.
//
//	GET /organizations/{org}/groups/tree
func (c *Client) GetOrganizationGroupTree(ctx context.Context, org string, opts ...Option) (model.GroupTree, error) {
	return result[model.GroupTree](ctx, c.request("groups.tree.show", "", opts, org))
}

// ListEnvironmentGroups returns the groups of the environment.
//
//	GET /organizations/{org}/environments/{env}/groups
func (c *Client) ListEnvironmentGroups(ctx context.Context, org string, env string, opts ...Option) ([]model.Group, error) {
	return items[model.Group](ctx, c.request("environment.groups.list", "", opts, org, env))
}

// GetEnvironmentGroup returns a group of the environment.
//
//	GET /organizations/{org}/environments/{env}/groups/{group}
//
// Options:
//   - [WithSecretOnly]: Show only secret settings.
//   - [WithNoSecret]: Omit secret settings.
//   - [WithObfuscate]: Mask secret values.
func (c *Client) GetEnvironmentGroup(ctx context.Context, org string, env string, group string, opts ...Option) (model.Group, error) {
	return result[model.Group](ctx, c.request("environment.groups.show", "", opts, org, env, group))
}

// UpdateEnvironmentGroup replaces the members of a group of the environment.
//
//	PUT /organizations/{org}/environments/{env}/groups/{group}
//
// Options:
//   - [WithForce]: Apply all affected resources to their hosts again, even if nothing differs.
func (c *Client) UpdateEnvironmentGroup(ctx context.Context, org string, env string, group string, body model.Group, opts ...Option) (model.Group, error) {
	return result[model.Group](ctx, c.request("environment.groups.update", "", opts, org, env, group).json(body))
}

// GetEnvironmentGroupTree returns the groups of the environment and of everything in it.
//
//	GET /organizations/{org}/environments/{env}/groups/tree
func (c *Client) GetEnvironmentGroupTree(ctx context.Context, org string, env string, opts ...Option) (model.GroupTree, error) {
	return result[model.GroupTree](ctx, c.request("environment.groups.tree.show", "", opts, org, env))
}

// ListHostGroups returns the groups of the host.
//
//	GET /organizations/{org}/environments/{env}/hosts/{host}/groups
func (c *Client) ListHostGroups(ctx context.Context, org string, env string, host string, opts ...Option) ([]model.Group, error) {
	return items[model.Group](ctx, c.request("host.groups.list", "", opts, org, env, host))
}

// GetHostGroup returns a group of the host.
//
//	GET /organizations/{org}/environments/{env}/hosts/{host}/groups/{group}
//
// Options:
//   - [WithSecretOnly]: Show only secret settings.
//   - [WithNoSecret]: Omit secret settings.
//   - [WithObfuscate]: Mask secret values.
func (c *Client) GetHostGroup(ctx context.Context, org string, env string, host string, group string, opts ...Option) (model.Group, error) {
	return result[model.Group](ctx, c.request("host.groups.show", "", opts, org, env, host, group))
}

// UpdateHostGroup replaces the members of a group of the host.
//
//	PUT /organizations/{org}/environments/{env}/hosts/{host}/groups/{group}
//
// Options:
//   - [WithForce]: Apply all affected resources to their hosts again, even if nothing differs.
func (c *Client) UpdateHostGroup(ctx context.Context, org string, env string, host string, group string, body model.Group, opts ...Option) (model.Group, error) {
	return result[model.Group](ctx, c.request("host.groups.update", "", opts, org, env, host, group).json(body))
}

// GetHostGroupTree returns the groups of the host and of everything in it.
//
//	GET /organizations/{org}/environments/{env}/hosts/{host}/groups/tree
func (c *Client) GetHostGroupTree(ctx context.Context, org string, env string, host string, opts ...Option) (model.GroupTree, error) {
	return result[model.GroupTree](ctx, c.request("host.groups.tree.show", "", opts, org, env, host))
}

// ListApplicationKeys returns every API key that the caller may see.
//
//	GET /organizations/{org}/applicationkeys
//
// Options:
//   - [WithSecretOnly]: Show only secret settings.
//   - [WithNoSecret]: Omit secret settings.
//   - [WithObfuscate]: Mask secret values.
func (c *Client) ListApplicationKeys(ctx context.Context, org string, opts ...Option) ([]model.ApplicationKey, error) {
	return items[model.ApplicationKey](ctx, c.request("applicationkeys.list", "", opts, org))
}

// CreateApplicationKey creates the API key in the body.
//
//	POST /organizations/{org}/applicationkeys
func (c *Client) CreateApplicationKey(ctx context.Context, org string, body model.ApplicationKey, opts ...Option) (model.ApplicationKey, error) {
	return result[model.ApplicationKey](ctx, c.request("applicationkeys.create", "", opts, org).json(body))
}

// GetApplicationKey returns one API key.
//
//	GET /organizations/{org}/applicationkeys/{key}
//
// Options:
//   - [WithSecretOnly]: Show only secret settings.
//   - [WithNoSecret]: Omit secret settings.
//   - [WithObfuscate]: Mask secret values.
func (c *Client) GetApplicationKey(ctx context.Context, org string, key string, opts ...Option) (model.ApplicationKey, error) {
	return result[model.ApplicationKey](ctx, c.request("applicationkeys.show", "", opts, org, key))
}

// UpdateApplicationKey updates one API key. Fields that the body omits stay unchanged.
//
//	PUT /organizations/{org}/applicationkeys/{key}
//
// Options:
//   - [WithForce]: Apply all affected resources to their hosts again, even if nothing differs.
//   - [WithObfuscate]: Mask secret values.
func (c *Client) UpdateApplicationKey(ctx context.Context, org string, key string, body model.ApplicationKey, opts ...Option) (model.ApplicationKey, error) {
	return result[model.ApplicationKey](ctx, c.request("applicationkeys.update", "", opts, org, key).json(body))
}

// ResetApplicationKey replaces the credentials of an API key. A person who resets a key becomes its owner.
//
//	PUT /organizations/{org}/applicationkeys/{key}/_reset
//
// Options:
//   - [WithExpires]: New expiration date, in the same forms as the key's expirationDate.
func (c *Client) ResetApplicationKey(ctx context.Context, org string, key string, opts ...Option) (model.ApplicationKey, error) {
	return result[model.ApplicationKey](ctx, c.request("applicationkeys.reset", "", opts, org, key))
}

// DeleteApplicationKey deletes one API key.
//
//	DELETE /organizations/{org}/applicationkeys/{key}
//
// Options:
//   - [WithTransferTo]: Name of the API key that takes over this key's schedules, webhooks, channels and discovery rules.
func (c *Client) DeleteApplicationKey(ctx context.Context, org string, key string, opts ...Option) error {
	return c.request("applicationkeys.delete", "", opts, org, key).run(ctx)
}

// ListOrganizationSettings returns the settings of the organization.
//
//	GET /organizations/{org}/settings
//
// Options:
//   - [WithKey]: Only the settings with this key.
//   - [WithSecretOnly]: Show only secret settings.
//   - [WithNoSecret]: Omit secret settings.
//   - [WithObfuscate]: Mask secret values.
func (c *Client) ListOrganizationSettings(ctx context.Context, org string, opts ...Option) ([]model.Setting, error) {
	return items[model.Setting](ctx, c.request("settings.list", "organization", opts, org))
}

// ListDistributionSettings returns the settings of the distribution.
//
//	GET /organizations/{org}/distributions/{dist}/settings
//
// Options:
//   - [WithKey]: Only the settings with this key.
//   - [WithSecretOnly]: Show only secret settings.
//   - [WithNoSecret]: Omit secret settings.
//   - [WithObfuscate]: Mask secret values.
func (c *Client) ListDistributionSettings(ctx context.Context, org string, dist string, opts ...Option) ([]model.Setting, error) {
	return items[model.Setting](ctx, c.request("settings.list", "distribution", opts, org, dist))
}

// ListPlatformSettings returns the settings of the platform.
//
//	GET /organizations/{org}/platforms/{plat}/settings
//
// Options:
//   - [WithKey]: Only the settings with this key.
//   - [WithSecretOnly]: Show only secret settings.
//   - [WithNoSecret]: Omit secret settings.
//   - [WithObfuscate]: Mask secret values.
func (c *Client) ListPlatformSettings(ctx context.Context, org string, plat string, opts ...Option) ([]model.Setting, error) {
	return items[model.Setting](ctx, c.request("settings.list", "platform", opts, org, plat))
}

// ListEnvironmentSettings returns the settings of the environment.
//
//	GET /organizations/{org}/environments/{env}/settings
//
// Options:
//   - [WithKey]: Only the settings with this key.
//   - [WithSecretOnly]: Show only secret settings.
//   - [WithNoSecret]: Omit secret settings.
//   - [WithObfuscate]: Mask secret values.
func (c *Client) ListEnvironmentSettings(ctx context.Context, org string, env string, opts ...Option) ([]model.Setting, error) {
	return items[model.Setting](ctx, c.request("settings.list", "environment", opts, org, env))
}

// ListHostSettings returns the settings of the host.
//
//	GET /organizations/{org}/environments/{env}/hosts/{host}/settings
//
// Options:
//   - [WithKey]: Only the settings with this key.
//   - [WithSecretOnly]: Show only secret settings.
//   - [WithNoSecret]: Omit secret settings.
//   - [WithObfuscate]: Mask secret values.
func (c *Client) ListHostSettings(ctx context.Context, org string, env string, host string, opts ...Option) ([]model.Setting, error) {
	return items[model.Setting](ctx, c.request("settings.list", "host", opts, org, env, host))
}

// ListApplicationContextSettings returns the settings of the application on host.
//
//	GET /organizations/{org}/environments/{env}/hosts/{host}/applications/{app}/settings
//
// Options:
//   - [WithKey]: Only the settings with this key.
//   - [WithSecretOnly]: Show only secret settings.
//   - [WithNoSecret]: Omit secret settings.
//   - [WithObfuscate]: Mask secret values.
func (c *Client) ListApplicationContextSettings(ctx context.Context, org string, env string, host string, app string, opts ...Option) ([]model.Setting, error) {
	return items[model.Setting](ctx, c.request("settings.list", "context", opts, org, env, host, app))
}

// ListPlatformContextSettings returns the settings of the platform of host.
//
//	GET /organizations/{org}/environments/{env}/hosts/{host}/platform/settings
//
// Options:
//   - [WithKey]: Only the settings with this key.
//   - [WithSecretOnly]: Show only secret settings.
//   - [WithNoSecret]: Omit secret settings.
//   - [WithObfuscate]: Mask secret values.
func (c *Client) ListPlatformContextSettings(ctx context.Context, org string, env string, host string, opts ...Option) ([]model.Setting, error) {
	return items[model.Setting](ctx, c.request("settings.list", "platformcontext", opts, org, env, host))
}

// ListDistributionContextSettings returns the settings of the distribution of host.
//
//	GET /organizations/{org}/environments/{env}/hosts/{host}/distribution/settings
//
// Options:
//   - [WithKey]: Only the settings with this key.
//   - [WithSecretOnly]: Show only secret settings.
//   - [WithNoSecret]: Omit secret settings.
//   - [WithObfuscate]: Mask secret values.
func (c *Client) ListDistributionContextSettings(ctx context.Context, org string, env string, host string, opts ...Option) ([]model.Setting, error) {
	return items[model.Setting](ctx, c.request("settings.list", "distributioncontext", opts, org, env, host))
}

// ListRoleSettings returns the settings of the role.
//
//	GET /organizations/{org}/roles/{role}/settings
//
// Options:
//   - [WithKey]: Only the settings with this key.
//   - [WithSecretOnly]: Show only secret settings.
//   - [WithNoSecret]: Omit secret settings.
//   - [WithObfuscate]: Mask secret values.
func (c *Client) ListRoleSettings(ctx context.Context, org string, role string, opts ...Option) ([]model.Setting, error) {
	return items[model.Setting](ctx, c.request("settings.list", "role", opts, org, role))
}

// CreateOrganizationSetting adds a setting to the organization.
//
//	POST /organizations/{org}/settings
//
// Options:
//   - [WithTriggerApplicationHandler]: Run the handlers of applications; true by default.
//   - [WithTriggerOrchestrationHandler]: Start the workflows that the setting triggers; true by default.
func (c *Client) CreateOrganizationSetting(ctx context.Context, org string, body model.Setting, opts ...Option) (model.Setting, error) {
	return result[model.Setting](ctx, c.request("settings.create", "organization", opts, org).json(body))
}

// CreateDistributionSetting adds a setting to the distribution.
//
//	POST /organizations/{org}/distributions/{dist}/settings
//
// Options:
//   - [WithTriggerApplicationHandler]: Run the handlers of applications; true by default.
//   - [WithTriggerOrchestrationHandler]: Start the workflows that the setting triggers; true by default.
func (c *Client) CreateDistributionSetting(ctx context.Context, org string, dist string, body model.Setting, opts ...Option) (model.Setting, error) {
	return result[model.Setting](ctx, c.request("settings.create", "distribution", opts, org, dist).json(body))
}

// CreatePlatformSetting adds a setting to the platform.
//
//	POST /organizations/{org}/platforms/{plat}/settings
//
// Options:
//   - [WithTriggerApplicationHandler]: Run the handlers of applications; true by default.
//   - [WithTriggerOrchestrationHandler]: Start the workflows that the setting triggers; true by default.
func (c *Client) CreatePlatformSetting(ctx context.Context, org string, plat string, body model.Setting, opts ...Option) (model.Setting, error) {
	return result[model.Setting](ctx, c.request("settings.create", "platform", opts, org, plat).json(body))
}

// CreateEnvironmentSetting adds a setting to the environment.
//
//	POST /organizations/{org}/environments/{env}/settings
//
// Options:
//   - [WithTriggerApplicationHandler]: Run the handlers of applications; true by default.
//   - [WithTriggerOrchestrationHandler]: Start the workflows that the setting triggers; true by default.
func (c *Client) CreateEnvironmentSetting(ctx context.Context, org string, env string, body model.Setting, opts ...Option) (model.Setting, error) {
	return result[model.Setting](ctx, c.request("settings.create", "environment", opts, org, env).json(body))
}

// CreateHostSetting adds a setting to the host.
//
//	POST /organizations/{org}/environments/{env}/hosts/{host}/settings
//
// Options:
//   - [WithTriggerApplicationHandler]: Run the handlers of applications; true by default.
//   - [WithTriggerOrchestrationHandler]: Start the workflows that the setting triggers; true by default.
func (c *Client) CreateHostSetting(ctx context.Context, org string, env string, host string, body model.Setting, opts ...Option) (model.Setting, error) {
	return result[model.Setting](ctx, c.request("settings.create", "host", opts, org, env, host).json(body))
}

// CreateApplicationContextSetting adds a setting to the application on host.
//
//	POST /organizations/{org}/environments/{env}/hosts/{host}/applications/{app}/settings
//
// Options:
//   - [WithTriggerApplicationHandler]: Run the handlers of applications; true by default.
//   - [WithTriggerOrchestrationHandler]: Start the workflows that the setting triggers; true by default.
func (c *Client) CreateApplicationContextSetting(ctx context.Context, org string, env string, host string, app string, body model.Setting, opts ...Option) (model.Setting, error) {
	return result[model.Setting](ctx, c.request("settings.create", "context", opts, org, env, host, app).json(body))
}

// CreatePlatformContextSetting adds a setting to the platform of host.
//
//	POST /organizations/{org}/environments/{env}/hosts/{host}/platform/settings
//
// Options:
//   - [WithTriggerApplicationHandler]: Run the handlers of applications; true by default.
//   - [WithTriggerOrchestrationHandler]: Start the workflows that the setting triggers; true by default.
func (c *Client) CreatePlatformContextSetting(ctx context.Context, org string, env string, host string, body model.Setting, opts ...Option) (model.Setting, error) {
	return result[model.Setting](ctx, c.request("settings.create", "platformcontext", opts, org, env, host).json(body))
}

// CreateDistributionContextSetting adds a setting to the distribution of host.
//
//	POST /organizations/{org}/environments/{env}/hosts/{host}/distribution/settings
//
// Options:
//   - [WithTriggerApplicationHandler]: Run the handlers of applications; true by default.
//   - [WithTriggerOrchestrationHandler]: Start the workflows that the setting triggers; true by default.
func (c *Client) CreateDistributionContextSetting(ctx context.Context, org string, env string, host string, body model.Setting, opts ...Option) (model.Setting, error) {
	return result[model.Setting](ctx, c.request("settings.create", "distributioncontext", opts, org, env, host).json(body))
}

// CreateRoleSetting adds a setting to the role.
//
//	POST /organizations/{org}/roles/{role}/settings
//
// Options:
//   - [WithTriggerApplicationHandler]: Run the handlers of applications; true by default.
//   - [WithTriggerOrchestrationHandler]: Start the workflows that the setting triggers; true by default.
func (c *Client) CreateRoleSetting(ctx context.Context, org string, role string, body model.Setting, opts ...Option) (model.Setting, error) {
	return result[model.Setting](ctx, c.request("settings.create", "role", opts, org, role).json(body))
}

// GetOrganizationSetting returns a setting of the organization.
//
//	GET /organizations/{org}/settings/{key}
//
// Options:
//   - [WithSecretOnly]: Show only secret settings.
//   - [WithNoSecret]: Omit secret settings.
//   - [WithObfuscate]: Mask secret values.
func (c *Client) GetOrganizationSetting(ctx context.Context, org string, key string, opts ...Option) (model.Setting, error) {
	return result[model.Setting](ctx, c.request("settings.show", "organization", opts, org, key))
}

// GetDistributionSetting returns a setting of the distribution.
//
//	GET /organizations/{org}/distributions/{dist}/settings/{key}
//
// Options:
//   - [WithSecretOnly]: Show only secret settings.
//   - [WithNoSecret]: Omit secret settings.
//   - [WithObfuscate]: Mask secret values.
func (c *Client) GetDistributionSetting(ctx context.Context, org string, dist string, key string, opts ...Option) (model.Setting, error) {
	return result[model.Setting](ctx, c.request("settings.show", "distribution", opts, org, dist, key))
}

// GetPlatformSetting returns a setting of the platform.
//
//	GET /organizations/{org}/platforms/{plat}/settings/{key}
//
// Options:
//   - [WithSecretOnly]: Show only secret settings.
//   - [WithNoSecret]: Omit secret settings.
//   - [WithObfuscate]: Mask secret values.
func (c *Client) GetPlatformSetting(ctx context.Context, org string, plat string, key string, opts ...Option) (model.Setting, error) {
	return result[model.Setting](ctx, c.request("settings.show", "platform", opts, org, plat, key))
}

// GetEnvironmentSetting returns a setting of the environment.
//
//	GET /organizations/{org}/environments/{env}/settings/{key}
//
// Options:
//   - [WithSecretOnly]: Show only secret settings.
//   - [WithNoSecret]: Omit secret settings.
//   - [WithObfuscate]: Mask secret values.
func (c *Client) GetEnvironmentSetting(ctx context.Context, org string, env string, key string, opts ...Option) (model.Setting, error) {
	return result[model.Setting](ctx, c.request("settings.show", "environment", opts, org, env, key))
}

// GetHostSetting returns a setting of the host.
//
//	GET /organizations/{org}/environments/{env}/hosts/{host}/settings/{key}
//
// Options:
//   - [WithSecretOnly]: Show only secret settings.
//   - [WithNoSecret]: Omit secret settings.
//   - [WithObfuscate]: Mask secret values.
func (c *Client) GetHostSetting(ctx context.Context, org string, env string, host string, key string, opts ...Option) (model.Setting, error) {
	return result[model.Setting](ctx, c.request("settings.show", "host", opts, org, env, host, key))
}

// GetApplicationContextSetting returns a setting of the application on host.
//
//	GET /organizations/{org}/environments/{env}/hosts/{host}/applications/{app}/settings/{key}
//
// Options:
//   - [WithSecretOnly]: Show only secret settings.
//   - [WithNoSecret]: Omit secret settings.
//   - [WithObfuscate]: Mask secret values.
func (c *Client) GetApplicationContextSetting(ctx context.Context, org string, env string, host string, app string, key string, opts ...Option) (model.Setting, error) {
	return result[model.Setting](ctx, c.request("settings.show", "context", opts, org, env, host, app, key))
}

// GetPlatformContextSetting returns a setting of the platform of host.
//
//	GET /organizations/{org}/environments/{env}/hosts/{host}/platform/settings/{key}
//
// Options:
//   - [WithSecretOnly]: Show only secret settings.
//   - [WithNoSecret]: Omit secret settings.
//   - [WithObfuscate]: Mask secret values.
func (c *Client) GetPlatformContextSetting(ctx context.Context, org string, env string, host string, key string, opts ...Option) (model.Setting, error) {
	return result[model.Setting](ctx, c.request("settings.show", "platformcontext", opts, org, env, host, key))
}

// GetDistributionContextSetting returns a setting of the distribution of host.
//
//	GET /organizations/{org}/environments/{env}/hosts/{host}/distribution/settings/{key}
//
// Options:
//   - [WithSecretOnly]: Show only secret settings.
//   - [WithNoSecret]: Omit secret settings.
//   - [WithObfuscate]: Mask secret values.
func (c *Client) GetDistributionContextSetting(ctx context.Context, org string, env string, host string, key string, opts ...Option) (model.Setting, error) {
	return result[model.Setting](ctx, c.request("settings.show", "distributioncontext", opts, org, env, host, key))
}

// GetRoleSetting returns a setting of the role.
//
//	GET /organizations/{org}/roles/{role}/settings/{key}
//
// Options:
//   - [WithSecretOnly]: Show only secret settings.
//   - [WithNoSecret]: Omit secret settings.
//   - [WithObfuscate]: Mask secret values.
func (c *Client) GetRoleSetting(ctx context.Context, org string, role string, key string, opts ...Option) (model.Setting, error) {
	return result[model.Setting](ctx, c.request("settings.show", "role", opts, org, role, key))
}

// UpdateOrganizationSetting changes a setting of the organization.
//
//	PUT /organizations/{org}/settings/{key}
//
// Options:
//   - [WithForce]: Apply all affected resources to their hosts again, even if nothing differs.
//   - [WithTriggerApplicationHandler]: Run the handlers of applications; true by default.
//   - [WithTriggerOrchestrationHandler]: Start the workflows that the setting triggers; true by default.
func (c *Client) UpdateOrganizationSetting(ctx context.Context, org string, key string, body model.Setting, opts ...Option) (model.Setting, error) {
	return result[model.Setting](ctx, c.request("settings.update", "organization", opts, org, key).json(body))
}

// UpdateDistributionSetting changes a setting of the distribution.
//
//	PUT /organizations/{org}/distributions/{dist}/settings/{key}
//
// Options:
//   - [WithForce]: Apply all affected resources to their hosts again, even if nothing differs.
//   - [WithTriggerApplicationHandler]: Run the handlers of applications; true by default.
//   - [WithTriggerOrchestrationHandler]: Start the workflows that the setting triggers; true by default.
func (c *Client) UpdateDistributionSetting(ctx context.Context, org string, dist string, key string, body model.Setting, opts ...Option) (model.Setting, error) {
	return result[model.Setting](ctx, c.request("settings.update", "distribution", opts, org, dist, key).json(body))
}

// UpdatePlatformSetting changes a setting of the platform.
//
//	PUT /organizations/{org}/platforms/{plat}/settings/{key}
//
// Options:
//   - [WithForce]: Apply all affected resources to their hosts again, even if nothing differs.
//   - [WithTriggerApplicationHandler]: Run the handlers of applications; true by default.
//   - [WithTriggerOrchestrationHandler]: Start the workflows that the setting triggers; true by default.
func (c *Client) UpdatePlatformSetting(ctx context.Context, org string, plat string, key string, body model.Setting, opts ...Option) (model.Setting, error) {
	return result[model.Setting](ctx, c.request("settings.update", "platform", opts, org, plat, key).json(body))
}

// UpdateEnvironmentSetting changes a setting of the environment.
//
//	PUT /organizations/{org}/environments/{env}/settings/{key}
//
// Options:
//   - [WithForce]: Apply all affected resources to their hosts again, even if nothing differs.
//   - [WithTriggerApplicationHandler]: Run the handlers of applications; true by default.
//   - [WithTriggerOrchestrationHandler]: Start the workflows that the setting triggers; true by default.
func (c *Client) UpdateEnvironmentSetting(ctx context.Context, org string, env string, key string, body model.Setting, opts ...Option) (model.Setting, error) {
	return result[model.Setting](ctx, c.request("settings.update", "environment", opts, org, env, key).json(body))
}

// UpdateHostSetting changes a setting of the host.
//
//	PUT /organizations/{org}/environments/{env}/hosts/{host}/settings/{key}
//
// Options:
//   - [WithForce]: Apply all affected resources to their hosts again, even if nothing differs.
//   - [WithTriggerApplicationHandler]: Run the handlers of applications; true by default.
//   - [WithTriggerOrchestrationHandler]: Start the workflows that the setting triggers; true by default.
func (c *Client) UpdateHostSetting(ctx context.Context, org string, env string, host string, key string, body model.Setting, opts ...Option) (model.Setting, error) {
	return result[model.Setting](ctx, c.request("settings.update", "host", opts, org, env, host, key).json(body))
}

// UpdateApplicationContextSetting changes a setting of the application on host.
//
//	PUT /organizations/{org}/environments/{env}/hosts/{host}/applications/{app}/settings/{key}
//
// Options:
//   - [WithForce]: Apply all affected resources to their hosts again, even if nothing differs.
//   - [WithTriggerApplicationHandler]: Run the handlers of applications; true by default.
//   - [WithTriggerOrchestrationHandler]: Start the workflows that the setting triggers; true by default.
func (c *Client) UpdateApplicationContextSetting(ctx context.Context, org string, env string, host string, app string, key string, body model.Setting, opts ...Option) (model.Setting, error) {
	return result[model.Setting](ctx, c.request("settings.update", "context", opts, org, env, host, app, key).json(body))
}

// UpdatePlatformContextSetting changes a setting of the platform of host.
//
//	PUT /organizations/{org}/environments/{env}/hosts/{host}/platform/settings/{key}
//
// Options:
//   - [WithForce]: Apply all affected resources to their hosts again, even if nothing differs.
//   - [WithTriggerApplicationHandler]: Run the handlers of applications; true by default.
//   - [WithTriggerOrchestrationHandler]: Start the workflows that the setting triggers; true by default.
func (c *Client) UpdatePlatformContextSetting(ctx context.Context, org string, env string, host string, key string, body model.Setting, opts ...Option) (model.Setting, error) {
	return result[model.Setting](ctx, c.request("settings.update", "platformcontext", opts, org, env, host, key).json(body))
}

// UpdateDistributionContextSetting changes a setting of the distribution of host.
//
//	PUT /organizations/{org}/environments/{env}/hosts/{host}/distribution/settings/{key}
//
// Options:
//   - [WithForce]: Apply all affected resources to their hosts again, even if nothing differs.
//   - [WithTriggerApplicationHandler]: Run the handlers of applications; true by default.
//   - [WithTriggerOrchestrationHandler]: Start the workflows that the setting triggers; true by default.
func (c *Client) UpdateDistributionContextSetting(ctx context.Context, org string, env string, host string, key string, body model.Setting, opts ...Option) (model.Setting, error) {
	return result[model.Setting](ctx, c.request("settings.update", "distributioncontext", opts, org, env, host, key).json(body))
}

// UpdateRoleSetting changes a setting of the role.
//
//	PUT /organizations/{org}/roles/{role}/settings/{key}
//
// Options:
//   - [WithForce]: Apply all affected resources to their hosts again, even if nothing differs.
//   - [WithTriggerApplicationHandler]: Run the handlers of applications; true by default.
//   - [WithTriggerOrchestrationHandler]: Start the workflows that the setting triggers; true by default.
func (c *Client) UpdateRoleSetting(ctx context.Context, org string, role string, key string, body model.Setting, opts ...Option) (model.Setting, error) {
	return result[model.Setting](ctx, c.request("settings.update", "role", opts, org, role, key).json(body))
}

// DeleteOrganizationSetting deletes a setting of the organization.
//
//	DELETE /organizations/{org}/settings/{key}
//
// Options:
//   - [WithTriggerApplicationHandler]: Run the handlers of applications; true by default.
//   - [WithTriggerOrchestrationHandler]: Start the workflows that the setting triggers; true by default.
func (c *Client) DeleteOrganizationSetting(ctx context.Context, org string, key string, opts ...Option) error {
	return c.request("settings.delete", "organization", opts, org, key).run(ctx)
}

// DeleteDistributionSetting deletes a setting of the distribution.
//
//	DELETE /organizations/{org}/distributions/{dist}/settings/{key}
//
// Options:
//   - [WithTriggerApplicationHandler]: Run the handlers of applications; true by default.
//   - [WithTriggerOrchestrationHandler]: Start the workflows that the setting triggers; true by default.
func (c *Client) DeleteDistributionSetting(ctx context.Context, org string, dist string, key string, opts ...Option) error {
	return c.request("settings.delete", "distribution", opts, org, dist, key).run(ctx)
}

// DeletePlatformSetting deletes a setting of the platform.
//
//	DELETE /organizations/{org}/platforms/{plat}/settings/{key}
//
// Options:
//   - [WithTriggerApplicationHandler]: Run the handlers of applications; true by default.
//   - [WithTriggerOrchestrationHandler]: Start the workflows that the setting triggers; true by default.
func (c *Client) DeletePlatformSetting(ctx context.Context, org string, plat string, key string, opts ...Option) error {
	return c.request("settings.delete", "platform", opts, org, plat, key).run(ctx)
}

// DeleteEnvironmentSetting deletes a setting of the environment.
//
//	DELETE /organizations/{org}/environments/{env}/settings/{key}
//
// Options:
//   - [WithTriggerApplicationHandler]: Run the handlers of applications; true by default.
//   - [WithTriggerOrchestrationHandler]: Start the workflows that the setting triggers; true by default.
func (c *Client) DeleteEnvironmentSetting(ctx context.Context, org string, env string, key string, opts ...Option) error {
	return c.request("settings.delete", "environment", opts, org, env, key).run(ctx)
}

// DeleteHostSetting deletes a setting of the host.
//
//	DELETE /organizations/{org}/environments/{env}/hosts/{host}/settings/{key}
//
// Options:
//   - [WithTriggerApplicationHandler]: Run the handlers of applications; true by default.
//   - [WithTriggerOrchestrationHandler]: Start the workflows that the setting triggers; true by default.
func (c *Client) DeleteHostSetting(ctx context.Context, org string, env string, host string, key string, opts ...Option) error {
	return c.request("settings.delete", "host", opts, org, env, host, key).run(ctx)
}

// DeleteApplicationContextSetting deletes a setting of the application on host.
//
//	DELETE /organizations/{org}/environments/{env}/hosts/{host}/applications/{app}/settings/{key}
//
// Options:
//   - [WithTriggerApplicationHandler]: Run the handlers of applications; true by default.
//   - [WithTriggerOrchestrationHandler]: Start the workflows that the setting triggers; true by default.
func (c *Client) DeleteApplicationContextSetting(ctx context.Context, org string, env string, host string, app string, key string, opts ...Option) error {
	return c.request("settings.delete", "context", opts, org, env, host, app, key).run(ctx)
}

// DeletePlatformContextSetting deletes a setting of the platform of host.
//
//	DELETE /organizations/{org}/environments/{env}/hosts/{host}/platform/settings/{key}
//
// Options:
//   - [WithTriggerApplicationHandler]: Run the handlers of applications; true by default.
//   - [WithTriggerOrchestrationHandler]: Start the workflows that the setting triggers; true by default.
func (c *Client) DeletePlatformContextSetting(ctx context.Context, org string, env string, host string, key string, opts ...Option) error {
	return c.request("settings.delete", "platformcontext", opts, org, env, host, key).run(ctx)
}

// DeleteDistributionContextSetting deletes a setting of the distribution of host.
//
//	DELETE /organizations/{org}/environments/{env}/hosts/{host}/distribution/settings/{key}
//
// Options:
//   - [WithTriggerApplicationHandler]: Run the handlers of applications; true by default.
//   - [WithTriggerOrchestrationHandler]: Start the workflows that the setting triggers; true by default.
func (c *Client) DeleteDistributionContextSetting(ctx context.Context, org string, env string, host string, key string, opts ...Option) error {
	return c.request("settings.delete", "distributioncontext", opts, org, env, host, key).run(ctx)
}

// DeleteRoleSetting deletes a setting of the role.
//
//	DELETE /organizations/{org}/roles/{role}/settings/{key}
//
// Options:
//   - [WithTriggerApplicationHandler]: Run the handlers of applications; true by default.
//   - [WithTriggerOrchestrationHandler]: Start the workflows that the setting triggers; true by default.
func (c *Client) DeleteRoleSetting(ctx context.Context, org string, role string, key string, opts ...Option) error {
	return c.request("settings.delete", "role", opts, org, role, key).run(ctx)
}

// SetOrganizationSettings replaces the settings of the organization in one transaction, and returns them.
//
//	PUT /organizations/{org}/settings
//
// Options:
//   - [WithNoDelete]: Keep the settings that the body omits.
//   - [WithTriggerApplicationHandler]: Run the handlers of applications; true by default.
//   - [WithTriggerOrchestrationHandler]: Start the workflows that the setting triggers; true by default.
func (c *Client) SetOrganizationSettings(ctx context.Context, org string, body model.SettingBulk, opts ...Option) ([]model.Setting, error) {
	return items[model.Setting](ctx, c.request("settings.bulk", "organization", opts, org).json(body))
}

// SetDistributionSettings replaces the settings of the distribution in one transaction, and returns them.
//
//	PUT /organizations/{org}/distributions/{dist}/settings
//
// Options:
//   - [WithNoDelete]: Keep the settings that the body omits.
//   - [WithTriggerApplicationHandler]: Run the handlers of applications; true by default.
//   - [WithTriggerOrchestrationHandler]: Start the workflows that the setting triggers; true by default.
func (c *Client) SetDistributionSettings(ctx context.Context, org string, dist string, body model.SettingBulk, opts ...Option) ([]model.Setting, error) {
	return items[model.Setting](ctx, c.request("settings.bulk", "distribution", opts, org, dist).json(body))
}

// SetPlatformSettings replaces the settings of the platform in one transaction, and returns them.
//
//	PUT /organizations/{org}/platforms/{plat}/settings
//
// Options:
//   - [WithNoDelete]: Keep the settings that the body omits.
//   - [WithTriggerApplicationHandler]: Run the handlers of applications; true by default.
//   - [WithTriggerOrchestrationHandler]: Start the workflows that the setting triggers; true by default.
func (c *Client) SetPlatformSettings(ctx context.Context, org string, plat string, body model.SettingBulk, opts ...Option) ([]model.Setting, error) {
	return items[model.Setting](ctx, c.request("settings.bulk", "platform", opts, org, plat).json(body))
}

// SetEnvironmentSettings replaces the settings of the environment in one transaction, and returns them.
//
//	PUT /organizations/{org}/environments/{env}/settings
//
// Options:
//   - [WithNoDelete]: Keep the settings that the body omits.
//   - [WithTriggerApplicationHandler]: Run the handlers of applications; true by default.
//   - [WithTriggerOrchestrationHandler]: Start the workflows that the setting triggers; true by default.
func (c *Client) SetEnvironmentSettings(ctx context.Context, org string, env string, body model.SettingBulk, opts ...Option) ([]model.Setting, error) {
	return items[model.Setting](ctx, c.request("settings.bulk", "environment", opts, org, env).json(body))
}

// SetHostSettings replaces the settings of the host in one transaction, and returns them.
//
//	PUT /organizations/{org}/environments/{env}/hosts/{host}/settings
//
// Options:
//   - [WithNoDelete]: Keep the settings that the body omits.
//   - [WithTriggerApplicationHandler]: Run the handlers of applications; true by default.
//   - [WithTriggerOrchestrationHandler]: Start the workflows that the setting triggers; true by default.
func (c *Client) SetHostSettings(ctx context.Context, org string, env string, host string, body model.SettingBulk, opts ...Option) ([]model.Setting, error) {
	return items[model.Setting](ctx, c.request("settings.bulk", "host", opts, org, env, host).json(body))
}

// SetApplicationContextSettings replaces the settings of the application on host in one transaction, and returns them.
//
//	PUT /organizations/{org}/environments/{env}/hosts/{host}/applications/{app}/settings
//
// Options:
//   - [WithNoDelete]: Keep the settings that the body omits.
//   - [WithTriggerApplicationHandler]: Run the handlers of applications; true by default.
//   - [WithTriggerOrchestrationHandler]: Start the workflows that the setting triggers; true by default.
func (c *Client) SetApplicationContextSettings(ctx context.Context, org string, env string, host string, app string, body model.SettingBulk, opts ...Option) ([]model.Setting, error) {
	return items[model.Setting](ctx, c.request("settings.bulk", "context", opts, org, env, host, app).json(body))
}

// SetPlatformContextSettings replaces the settings of the platform of host in one transaction, and returns them.
//
//	PUT /organizations/{org}/environments/{env}/hosts/{host}/platform/settings
//
// Options:
//   - [WithNoDelete]: Keep the settings that the body omits.
//   - [WithTriggerApplicationHandler]: Run the handlers of applications; true by default.
//   - [WithTriggerOrchestrationHandler]: Start the workflows that the setting triggers; true by default.
func (c *Client) SetPlatformContextSettings(ctx context.Context, org string, env string, host string, body model.SettingBulk, opts ...Option) ([]model.Setting, error) {
	return items[model.Setting](ctx, c.request("settings.bulk", "platformcontext", opts, org, env, host).json(body))
}

// SetDistributionContextSettings replaces the settings of the distribution of host in one transaction, and returns them.
//
//	PUT /organizations/{org}/environments/{env}/hosts/{host}/distribution/settings
//
// Options:
//   - [WithNoDelete]: Keep the settings that the body omits.
//   - [WithTriggerApplicationHandler]: Run the handlers of applications; true by default.
//   - [WithTriggerOrchestrationHandler]: Start the workflows that the setting triggers; true by default.
func (c *Client) SetDistributionContextSettings(ctx context.Context, org string, env string, host string, body model.SettingBulk, opts ...Option) ([]model.Setting, error) {
	return items[model.Setting](ctx, c.request("settings.bulk", "distributioncontext", opts, org, env, host).json(body))
}

// SetRoleSettings replaces the settings of the role in one transaction, and returns them.
//
//	PUT /organizations/{org}/roles/{role}/settings
//
// Options:
//   - [WithNoDelete]: Keep the settings that the body omits.
//   - [WithTriggerApplicationHandler]: Run the handlers of applications; true by default.
//   - [WithTriggerOrchestrationHandler]: Start the workflows that the setting triggers; true by default.
func (c *Client) SetRoleSettings(ctx context.Context, org string, role string, body model.SettingBulk, opts ...Option) ([]model.Setting, error) {
	return items[model.Setting](ctx, c.request("settings.bulk", "role", opts, org, role).json(body))
}

// GetOrganizationSettingImpact returns the hosts and handlers that would be affected by changing a setting of the organization.
//
//	GET /organizations/{org}/settings/{key}/impact
func (c *Client) GetOrganizationSettingImpact(ctx context.Context, org string, key string, opts ...Option) (spec.SettingImpact, error) {
	return result[spec.SettingImpact](ctx, c.request("settings.impact.show", "organization", opts, org, key))
}

// GetEnvironmentSettingImpact returns the hosts and handlers that would be affected by changing a setting of the environment.
//
//	GET /organizations/{org}/environments/{env}/settings/{key}/impact
func (c *Client) GetEnvironmentSettingImpact(ctx context.Context, org string, env string, key string, opts ...Option) (spec.SettingImpact, error) {
	return result[spec.SettingImpact](ctx, c.request("settings.impact.show", "environment", opts, org, env, key))
}

// GetHostSettingImpact returns the hosts and handlers that would be affected by changing a setting of the host.
//
//	GET /organizations/{org}/environments/{env}/hosts/{host}/settings/{key}/impact
func (c *Client) GetHostSettingImpact(ctx context.Context, org string, env string, host string, key string, opts ...Option) (spec.SettingImpact, error) {
	return result[spec.SettingImpact](ctx, c.request("settings.impact.show", "host", opts, org, env, host, key))
}

// GetSettingTree returns the settings of an organization and of everything in it.
//
//	GET /organizations/{org}/tree/settings
//
// Options:
//   - [WithKey]: Only the settings with this key.
//   - [WithSecretOnly]: Show only secret settings.
//   - [WithNoSecret]: Omit secret settings.
//   - [WithObfuscate]: Mask secret values.
func (c *Client) GetSettingTree(ctx context.Context, org string, opts ...Option) (model.SettingTree, error) {
	return result[model.SettingTree](ctx, c.request("tree.settings.list", "", opts, org))
}

// GetOriginSetting returns the value that a setting has for an application on a host, and where it comes from.
//
//	GET /organizations/{org}/environments/{env}/hosts/{host}/applications/{app}/origin-settings/{key}
//
// Options:
//   - [WithObfuscate]: Mask secret values.
func (c *Client) GetOriginSetting(ctx context.Context, org string, env string, host string, app string, key string, opts ...Option) (model.OriginSetting, error) {
	return result[model.OriginSetting](ctx, c.request("host.applications.origin-settings.show", "", opts, org, env, host, app, key))
}

// ListEnvironments returns every environment that the caller may see.
//
//	GET /organizations/{org}/environments
//
// Options:
//   - [WithSecretOnly]: Show only secret settings.
//   - [WithNoSecret]: Omit secret settings.
//   - [WithObfuscate]: Mask secret values.
func (c *Client) ListEnvironments(ctx context.Context, org string, opts ...Option) ([]model.Environment, error) {
	return items[model.Environment](ctx, c.request("environments.list", "", opts, org))
}

// CreateEnvironment creates the environment in the body.
//
//	POST /organizations/{org}/environments
func (c *Client) CreateEnvironment(ctx context.Context, org string, body model.Environment, opts ...Option) (model.Environment, error) {
	return result[model.Environment](ctx, c.request("environments.create", "", opts, org).json(body))
}

// GetEnvironment returns one environment.
//
//	GET /organizations/{org}/environments/{env}
//
// Options:
//   - [WithSecretOnly]: Show only secret settings.
//   - [WithNoSecret]: Omit secret settings.
//   - [WithObfuscate]: Mask secret values.
func (c *Client) GetEnvironment(ctx context.Context, org string, env string, opts ...Option) (model.Environment, error) {
	return result[model.Environment](ctx, c.request("environments.show", "", opts, org, env))
}

// UpdateEnvironment updates one environment. Fields that the body omits stay unchanged. It ignores settings, which have their own routes.
//
//	PUT /organizations/{org}/environments/{env}
//
// Options:
//   - [WithForce]: Apply all affected resources to their hosts again, even if nothing differs.
func (c *Client) UpdateEnvironment(ctx context.Context, org string, env string, body model.Environment, opts ...Option) (model.Environment, error) {
	return result[model.Environment](ctx, c.request("environments.update", "", opts, org, env).json(body))
}

// DeleteEnvironment deletes one environment.
//
//	DELETE /organizations/{org}/environments/{env}
func (c *Client) DeleteEnvironment(ctx context.Context, org string, env string, opts ...Option) error {
	return c.request("environments.delete", "", opts, org, env).run(ctx)
}

// CloneEnvironment copies an environment with its hosts.
//
//	PUT /organizations/{org}/environments/{env}/_clone
func (c *Client) CloneEnvironment(ctx context.Context, org string, env string, name string, opts ...Option) (model.Environment, error) {
	return result[model.Environment](ctx, c.request("environments.clone", "", opts, org, env, name))
}

// ListHosts returns every host that the caller may see.
//
//	GET /organizations/{org}/environments/{env}/hosts
//
// Options:
//   - [WithQ]: Only the hosts that this selector matches.
//   - [WithSecretOnly]: Show only secret settings.
//   - [WithNoSecret]: Omit secret settings.
//   - [WithObfuscate]: Mask secret values.
func (c *Client) ListHosts(ctx context.Context, org string, env string, opts ...Option) ([]model.Host, error) {
	return items[model.Host](ctx, c.request("hosts.list", "", opts, org, env))
}

// CreateHost creates the host in the body.
//
//	POST /organizations/{org}/environments/{env}/hosts
func (c *Client) CreateHost(ctx context.Context, org string, env string, body model.Host, opts ...Option) (model.Host, error) {
	return result[model.Host](ctx, c.request("hosts.create", "", opts, org, env).json(body))
}

// GetHost returns one host.
//
//	GET /organizations/{org}/environments/{env}/hosts/{host}
//
// Options:
//   - [WithSecretOnly]: Show only secret settings.
//   - [WithNoSecret]: Omit secret settings.
//   - [WithObfuscate]: Mask secret values.
func (c *Client) GetHost(ctx context.Context, org string, env string, host string, opts ...Option) (model.Host, error) {
	return result[model.Host](ctx, c.request("hosts.show", "", opts, org, env, host))
}

// UpdateHost updates one host. Fields that the body omits stay unchanged. It ignores settings, which have their own routes.
//
//	PUT /organizations/{org}/environments/{env}/hosts/{host}
//
// Options:
//   - [WithForce]: Apply all affected resources to their hosts again, even if nothing differs.
func (c *Client) UpdateHost(ctx context.Context, org string, env string, host string, body model.Host, opts ...Option) (model.Host, error) {
	return result[model.Host](ctx, c.request("hosts.update", "", opts, org, env, host).json(body))
}

// DeleteHost deletes one host.
//
//	DELETE /organizations/{org}/environments/{env}/hosts/{host}
func (c *Client) DeleteHost(ctx context.Context, org string, env string, host string, opts ...Option) error {
	return c.request("hosts.delete", "", opts, org, env, host).run(ctx)
}

// CloneHost copies a host, without its machine.
//
//	PUT /organizations/{org}/environments/{env}/hosts/{host}/_clone
func (c *Client) CloneHost(ctx context.Context, org string, env string, host string, opts ...Option) (model.Host, error) {
	return result[model.Host](ctx, c.request("hosts.clone", "", opts, org, env, host))
}

// ListApplicationContexts returns every application on host that the caller may see.
//
//	GET /organizations/{org}/environments/{env}/hosts/{host}/applications
//
// Options:
//   - [WithSecretOnly]: Show only secret settings.
//   - [WithNoSecret]: Omit secret settings.
//   - [WithObfuscate]: Mask secret values.
func (c *Client) ListApplicationContexts(ctx context.Context, org string, env string, host string, opts ...Option) ([]model.ApplicationContext, error) {
	return items[model.ApplicationContext](ctx, c.request("host.applications.list", "", opts, org, env, host))
}

// InstallApplication installs an application on a host.
//
//	POST /organizations/{org}/environments/{env}/hosts/{host}/applications
//
// Options:
//   - [WithLibrary]: Copy an application that only the library has into the organization.
func (c *Client) InstallApplication(ctx context.Context, org string, env string, host string, body model.ApplicationContext, opts ...Option) (model.ApplicationContext, error) {
	return result[model.ApplicationContext](ctx, c.request("host.applications.create", "", opts, org, env, host).json(body))
}

// GetApplicationContext returns one application on host.
//
//	GET /organizations/{org}/environments/{env}/hosts/{host}/applications/{app}
//
// Options:
//   - [WithSecretOnly]: Show only secret settings.
//   - [WithNoSecret]: Omit secret settings.
//   - [WithObfuscate]: Mask secret values.
func (c *Client) GetApplicationContext(ctx context.Context, org string, env string, host string, app string, opts ...Option) (model.ApplicationContext, error) {
	return result[model.ApplicationContext](ctx, c.request("host.applications.show", "", opts, org, env, host, app))
}

// UpdateApplicationContext updates one application on host. Fields that the body omits stay unchanged. It ignores settings, which have their own routes.
//
//	PUT /organizations/{org}/environments/{env}/hosts/{host}/applications/{app}
//
// Options:
//   - [WithForce]: Apply all affected resources to their hosts again, even if nothing differs.
func (c *Client) UpdateApplicationContext(ctx context.Context, org string, env string, host string, app string, body model.ApplicationContext, opts ...Option) (model.ApplicationContext, error) {
	return result[model.ApplicationContext](ctx, c.request("host.applications.update", "", opts, org, env, host, app).json(body))
}

// UninstallApplication uninstalls an application from a host.
//
//	DELETE /organizations/{org}/environments/{env}/hosts/{host}/applications/{app}
//
// Options:
//   - [WithPurge]: Also remove what uninstalling keeps by default.
//   - [WithTriggerApplicationHandler]: Run the handlers of applications; true by default.
//   - [WithTriggerOrchestrationHandler]: Start the workflows that the setting triggers; true by default.
func (c *Client) UninstallApplication(ctx context.Context, org string, env string, host string, app string, opts ...Option) error {
	return c.request("host.applications.delete", "", opts, org, env, host, app).run(ctx)
}

// GetPlatformContext returns the platform of a host, with the settings for this host.
//
//	GET /organizations/{org}/environments/{env}/hosts/{host}/platform
//
// Options:
//   - [WithSecretOnly]: Show only secret settings.
//   - [WithNoSecret]: Omit secret settings.
//   - [WithObfuscate]: Mask secret values.
func (c *Client) GetPlatformContext(ctx context.Context, org string, env string, host string, opts ...Option) (model.PlatformContext, error) {
	return result[model.PlatformContext](ctx, c.request("host.platform.show", "", opts, org, env, host))
}

// SetPlatformContext sets the platform of a host.
//
//	POST /organizations/{org}/environments/{env}/hosts/{host}/platform
func (c *Client) SetPlatformContext(ctx context.Context, org string, env string, host string, body model.PlatformContext, opts ...Option) (model.PlatformContext, error) {
	return result[model.PlatformContext](ctx, c.request("host.platform.set", "", opts, org, env, host).json(body))
}

// DeletePlatformContext removes the platform from a host.
//
//	DELETE /organizations/{org}/environments/{env}/hosts/{host}/platform
func (c *Client) DeletePlatformContext(ctx context.Context, org string, env string, host string, opts ...Option) error {
	return c.request("host.platform.delete", "", opts, org, env, host).run(ctx)
}

// GetDistributionContext returns the distribution of a host, with the settings for this host.
//
//	GET /organizations/{org}/environments/{env}/hosts/{host}/distribution
//
// Options:
//   - [WithSecretOnly]: Show only secret settings.
//   - [WithNoSecret]: Omit secret settings.
//   - [WithObfuscate]: Mask secret values.
func (c *Client) GetDistributionContext(ctx context.Context, org string, env string, host string, opts ...Option) (model.DistributionContext, error) {
	return result[model.DistributionContext](ctx, c.request("host.distribution.show", "", opts, org, env, host))
}

// SetDistributionContext sets the distribution of a host.
//
//	POST /organizations/{org}/environments/{env}/hosts/{host}/distribution
func (c *Client) SetDistributionContext(ctx context.Context, org string, env string, host string, body model.DistributionContext, opts ...Option) (model.DistributionContext, error) {
	return result[model.DistributionContext](ctx, c.request("host.distribution.set", "", opts, org, env, host).json(body))
}

// DeleteDistributionContext removes the distribution from a host.
//
//	DELETE /organizations/{org}/environments/{env}/hosts/{host}/distribution
func (c *Client) DeleteDistributionContext(ctx context.Context, org string, env string, host string, opts ...Option) error {
	return c.request("host.distribution.delete", "", opts, org, env, host).run(ctx)
}

// RenderApplicationFile returns a file of an application as it is rendered for a host.
//
//	GET /organizations/{org}/environments/{env}/hosts/{host}/applications/{app}/files/{file}
//
// Options:
//   - [WithObfuscate]: Mask secret values.
func (c *Client) RenderApplicationFile(ctx context.Context, org string, env string, host string, app string, file string, opts ...Option) ([]byte, error) {
	return result[[]byte](ctx, c.request("host.applications.files.show", "", opts, org, env, host, app, file))
}

// RenderPlatformFile returns a file of the platform as it is rendered for a host.
//
//	GET /organizations/{org}/environments/{env}/hosts/{host}/platform/files/{file}
//
// Options:
//   - [WithObfuscate]: Mask secret values.
func (c *Client) RenderPlatformFile(ctx context.Context, org string, env string, host string, file string, opts ...Option) ([]byte, error) {
	return result[[]byte](ctx, c.request("host.platform.files.show", "", opts, org, env, host, file))
}

// RenderDistributionFile returns a file of the distribution as it is rendered for a host.
//
//	GET /organizations/{org}/environments/{env}/hosts/{host}/distribution/files/{file}
//
// Options:
//   - [WithObfuscate]: Mask secret values.
func (c *Client) RenderDistributionFile(ctx context.Context, org string, env string, host string, file string, opts ...Option) ([]byte, error) {
	return result[[]byte](ctx, c.request("host.distribution.files.show", "", opts, org, env, host, file))
}

// LinkApplicationFile creates a one-time link to a rendered file of an application.
//
//	GET /organizations/{org}/environments/{env}/hosts/{host}/applications/{app}/files/{file}/link
//
// Options:
//   - [WithShort]: Omit the file name from the URL.
func (c *Client) LinkApplicationFile(ctx context.Context, org string, env string, host string, app string, file string, opts ...Option) (spec.FileLink, error) {
	return result[spec.FileLink](ctx, c.request("host.applications.files.link.show", "", opts, org, env, host, app, file))
}

// LinkPlatformFile creates a one-time link to a rendered file of the platform.
//
//	GET /organizations/{org}/environments/{env}/hosts/{host}/platform/files/{file}/link
//
// Options:
//   - [WithShort]: Omit the file name from the URL.
func (c *Client) LinkPlatformFile(ctx context.Context, org string, env string, host string, file string, opts ...Option) (spec.FileLink, error) {
	return result[spec.FileLink](ctx, c.request("host.platform.files.link.show", "", opts, org, env, host, file))
}

// LinkDistributionFile creates a one-time link to a rendered file of the distribution.
//
//	GET /organizations/{org}/environments/{env}/hosts/{host}/distribution/files/{file}/link
//
// Options:
//   - [WithShort]: Omit the file name from the URL.
func (c *Client) LinkDistributionFile(ctx context.Context, org string, env string, host string, file string, opts ...Option) (spec.FileLink, error) {
	return result[spec.FileLink](ctx, c.request("host.distribution.files.link.show", "", opts, org, env, host, file))
}

// RunHandler queues a change that runs a handler on a host, and returns the key of the change.
//
//	PUT /organizations/{org}/environments/{env}/hosts/{host}/applications/{app}/handler/{handler}/_run
func (c *Client) RunHandler(ctx context.Context, org string, env string, host string, app string, handler string, opts ...Option) ([]byte, error) {
	return result[[]byte](ctx, c.request("host.applications.handler.run", "", opts, org, env, host, app, handler))
}

// ReapplyFile queues a change that writes a file of an application to a host.
// If there is nothing to do, the change is done and has no tasks.
//
//	PUT /organizations/{org}/environments/{env}/hosts/{host}/applications/{app}/files/{file}/_update
func (c *Client) ReapplyFile(ctx context.Context, org string, env string, host string, app string, file string, opts ...Option) (model.ChangeView, error) {
	return result[model.ChangeView](ctx, c.request("host.applications.files.update", "", opts, org, env, host, app, file))
}

// RestartService queues a change that restarts a service of a host.
// If there is nothing to do, the change is done and has no tasks.
//
//	PUT /organizations/{org}/environments/{env}/hosts/{host}/applications/{app}/services/{svc}/_restart
func (c *Client) RestartService(ctx context.Context, org string, env string, host string, app string, svc string, opts ...Option) (model.ChangeView, error) {
	return result[model.ChangeView](ctx, c.request("host.applications.services.restart", "", opts, org, env, host, app, svc))
}

// ReapplyService queues a change that puts a host's service in its desired state.
// If there is nothing to do, the change is done and has no tasks.
//
//	PUT /organizations/{org}/environments/{env}/hosts/{host}/applications/{app}/services/{svc}/_update
func (c *Client) ReapplyService(ctx context.Context, org string, env string, host string, app string, svc string, opts ...Option) (model.ChangeView, error) {
	return result[model.ChangeView](ctx, c.request("host.applications.services.update", "", opts, org, env, host, app, svc))
}

// EnableService queues a change that enables a service of a host.
// If there is nothing to do, the change is done and has no tasks.
//
//	PUT /organizations/{org}/environments/{env}/hosts/{host}/applications/{app}/services/{svc}/_enable
func (c *Client) EnableService(ctx context.Context, org string, env string, host string, app string, svc string, opts ...Option) (model.ChangeView, error) {
	return result[model.ChangeView](ctx, c.request("host.applications.services.enable", "", opts, org, env, host, app, svc))
}

// DisableService queues a change that disables a service of a host.
// If there is nothing to do, the change is done and has no tasks.
//
//	PUT /organizations/{org}/environments/{env}/hosts/{host}/applications/{app}/services/{svc}/_disable
func (c *Client) DisableService(ctx context.Context, org string, env string, host string, app string, svc string, opts ...Option) (model.ChangeView, error) {
	return result[model.ChangeView](ctx, c.request("host.applications.services.disable", "", opts, org, env, host, app, svc))
}

// InstallPackage queues a change that installs a package of an application on a host.
// If there is nothing to do, the change is done and has no tasks.
//
//	PUT /organizations/{org}/environments/{env}/hosts/{host}/applications/{app}/packages/{pkg}/_install
//
// Options:
//   - [WithRelease]: Version of the package.
func (c *Client) InstallPackage(ctx context.Context, org string, env string, host string, app string, pkg string, opts ...Option) (model.ChangeView, error) {
	return result[model.ChangeView](ctx, c.request("host.applications.packages.install", "", opts, org, env, host, app, pkg))
}

// UpdatePackage queues a change that updates a package of an application on a host.
// If there is nothing to do, the change is done and has no tasks.
//
//	PUT /organizations/{org}/environments/{env}/hosts/{host}/applications/{app}/packages/{pkg}/_update
//
// Options:
//   - [WithRelease]: Version of the package.
func (c *Client) UpdatePackage(ctx context.Context, org string, env string, host string, app string, pkg string, opts ...Option) (model.ChangeView, error) {
	return result[model.ChangeView](ctx, c.request("host.applications.packages.update", "", opts, org, env, host, app, pkg))
}

// CreateMachine starts provisioning the machine of a host.
//
//	POST /organizations/{org}/environments/{env}/hosts/{host}/instance
func (c *Client) CreateMachine(ctx context.Context, org string, env string, host string, opts ...Option) (model.Machine, error) {
	return result[model.Machine](ctx, c.request("host.instance.set", "", opts, org, env, host))
}

// AttachMachine attaches an existing machine to a host by the properties that identify it.
//
//	POST /organizations/{org}/environments/{env}/hosts/{host}/instance/properties
func (c *Client) AttachMachine(ctx context.Context, org string, env string, host string, body []model.Property, opts ...Option) (model.Machine, error) {
	return result[model.Machine](ctx, c.request("host.instance.properties.set", "", opts, org, env, host).json(body))
}

// GetMachine returns the machine of a host.
//
//	GET /organizations/{org}/environments/{env}/hosts/{host}/instance
//
// Options:
//   - [WithSecretOnly]: Show only secret settings.
//   - [WithNoSecret]: Omit secret settings.
//   - [WithObfuscate]: Mask secret values.
func (c *Client) GetMachine(ctx context.Context, org string, env string, host string, opts ...Option) (model.Machine, error) {
	return result[model.Machine](ctx, c.request("host.instance.show", "", opts, org, env, host))
}

// DestroyMachine destroys the machine of a host.
//
//	DELETE /organizations/{org}/environments/{env}/hosts/{host}/instance
func (c *Client) DestroyMachine(ctx context.Context, org string, env string, host string, opts ...Option) error {
	return c.request("host.instance.delete", "", opts, org, env, host).run(ctx)
}

// GetVNCAddress returns the address of a machine's VNC console.
//
//	GET /organizations/{org}/environments/{env}/hosts/{host}/instance/vnc
func (c *Client) GetVNCAddress(ctx context.Context, org string, env string, host string, opts ...Option) (spec.VNCAddress, error) {
	return result[spec.VNCAddress](ctx, c.request("host.instance.vnc.show", "", opts, org, env, host))
}

// ReadMachineFile reads a file of a machine through its agent.
//
//	GET /organizations/{org}/environments/{env}/hosts/{host}/instance/files
func (c *Client) ReadMachineFile(ctx context.Context, org string, env string, host string, path string, opts ...Option) ([]byte, error) {
	return result[[]byte](ctx, c.request("host.instance.files.show", "", opts, org, env, host, path))
}

// ReadSensor reads a sensor, or the state of a resource, through the agent.
//
//	GET /organizations/{org}/environments/{env}/hosts/{host}/instance/status/{coll}/{sensor}
//
// Options:
//   - [WithDiff]: For a playbook, add the diffs of its drifted files. This is recorded in the audit log.
func (c *Client) ReadSensor(ctx context.Context, org string, env string, host string, coll string, sensor string, opts ...Option) (spec.SensorStatus, error) {
	return result[spec.SensorStatus](ctx, c.request("host.instance.status.show", "", opts, org, env, host, coll, sensor))
}

// StartMachine starts a machine.
//
//	PUT /organizations/{org}/environments/{env}/hosts/{host}/instance/_start
func (c *Client) StartMachine(ctx context.Context, org string, env string, host string, opts ...Option) error {
	return c.request("host.instance.start", "", opts, org, env, host).run(ctx)
}

// PauseMachine suspends a machine.
//
//	PUT /organizations/{org}/environments/{env}/hosts/{host}/instance/_pause
func (c *Client) PauseMachine(ctx context.Context, org string, env string, host string, opts ...Option) error {
	return c.request("host.instance.pause", "", opts, org, env, host).run(ctx)
}

// ResumeMachine resumes a suspended machine.
//
//	PUT /organizations/{org}/environments/{env}/hosts/{host}/instance/_resume
func (c *Client) ResumeMachine(ctx context.Context, org string, env string, host string, opts ...Option) error {
	return c.request("host.instance.resume", "", opts, org, env, host).run(ctx)
}

// StopMachine shuts a machine down.
//
//	PUT /organizations/{org}/environments/{env}/hosts/{host}/instance/_stop
func (c *Client) StopMachine(ctx context.Context, org string, env string, host string, opts ...Option) error {
	return c.request("host.instance.stop", "", opts, org, env, host).run(ctx)
}

// PowerOffMachine turns a machine off without a shutdown.
//
//	PUT /organizations/{org}/environments/{env}/hosts/{host}/instance/_off
func (c *Client) PowerOffMachine(ctx context.Context, org string, env string, host string, opts ...Option) error {
	return c.request("host.instance.off", "", opts, org, env, host).run(ctx)
}

// ForgetMachine detaches the machine from its host, and leaves it running.
//
//	PUT /organizations/{org}/environments/{env}/hosts/{host}/instance/_forget
func (c *Client) ForgetMachine(ctx context.Context, org string, env string, host string, opts ...Option) error {
	return c.request("host.instance.forget", "", opts, org, env, host).run(ctx)
}

// LockMachine protects a machine from being destroyed.
//
//	POST /organizations/{org}/environments/{env}/hosts/{host}/instance/lock
func (c *Client) LockMachine(ctx context.Context, org string, env string, host string, opts ...Option) error {
	return c.request("host.instance.lock", "", opts, org, env, host).run(ctx)
}

// UnlockMachine removes a machine's protection from being destroyed.
//
//	POST /organizations/{org}/environments/{env}/hosts/{host}/instance/unlock
func (c *Client) UnlockMachine(ctx context.Context, org string, env string, host string, opts ...Option) error {
	return c.request("host.instance.unlock", "", opts, org, env, host).run(ctx)
}

// CreateImage creates an image from the disk of a machine.
//
//	PUT /organizations/{org}/environments/{env}/hosts/{host}/instance/_create_image
func (c *Client) CreateImage(ctx context.Context, org string, env string, host string, body model.Image, opts ...Option) error {
	return c.request("host.instance.create_image", "", opts, org, env, host).json(body).run(ctx)
}

// ListAlerts returns the monitoring alerts of a machine. The list is empty, because nothing raises alerts yet.
//
//	GET /organizations/{org}/environments/{env}/hosts/{host}/instance/alerts
func (c *Client) ListAlerts(ctx context.Context, org string, env string, host string, opts ...Option) ([]model.MonitoringAlert, error) {
	return items[model.MonitoringAlert](ctx, c.request("host.instance.alerts.list", "", opts, org, env, host))
}

// DeleteAlerts deletes the monitoring alerts of a machine.
//
//	DELETE /organizations/{org}/environments/{env}/hosts/{host}/instance/alerts
func (c *Client) DeleteAlerts(ctx context.Context, org string, env string, host string, opts ...Option) error {
	return c.request("host.instance.alerts.clear", "", opts, org, env, host).run(ctx)
}

// ListChanges returns the changes of a host, oldest first.
//
//	GET /organizations/{org}/environments/{env}/hosts/{host}/changes
//
// Options:
//   - [WithShowProcessed]: Include the changes that are done.
//   - [WithFrom]: Only changes with this number or a higher one.
//   - [WithLast]: Only this many of the newest changes.
func (c *Client) ListChanges(ctx context.Context, org string, env string, host string, opts ...Option) (spec.ChangeList, error) {
	return result[spec.ChangeList](ctx, c.request("host.changes.list", "", opts, org, env, host))
}

// GetChange returns a change of a host.
//
//	GET /organizations/{org}/environments/{env}/hosts/{host}/changes/{num}
//
// Options:
//   - [WithDiff]: Include diffs of the files that it changed.
//   - [WithSecretOnly]: Show only secret settings.
//   - [WithNoSecret]: Omit secret settings.
//   - [WithObfuscate]: Mask secret values.
func (c *Client) GetChange(ctx context.Context, org string, env string, host string, num int, opts ...Option) (model.ChangeView, error) {
	return result[model.ChangeView](ctx, c.request("host.changes.show", "", opts, org, env, host, num))
}

// DeleteChange deletes a change of a host.
//
//	DELETE /organizations/{org}/environments/{env}/hosts/{host}/changes/{num}
func (c *Client) DeleteChange(ctx context.Context, org string, env string, host string, num int, opts ...Option) error {
	return c.request("host.changes.delete", "", opts, org, env, host, num).run(ctx)
}

// DeleteChanges deletes a host's processed changes.
//
//	DELETE /organizations/{org}/environments/{env}/hosts/{host}/changes
//
// Options:
//   - [WithProcessedOnly]: With false, delete open changes too.
func (c *Client) DeleteChanges(ctx context.Context, org string, env string, host string, opts ...Option) error {
	return c.request("host.changes.clear", "", opts, org, env, host).run(ctx)
}

// ListDrift returns the resources of a host that have drifted.
//
//	GET /organizations/{org}/environments/{env}/hosts/{host}/compliance
func (c *Client) ListDrift(ctx context.Context, org string, env string, host string, opts ...Option) ([]model.Drift, error) {
	return items[model.Drift](ctx, c.request("host.compliance.list", "", opts, org, env, host))
}

// GetDrift returns the drift of a resource.
//
//	GET /organizations/{org}/environments/{env}/hosts/{host}/compliance/applications/{app}/{type}/{id}
//
// Options:
//   - [WithSecretOnly]: Show only secret settings.
//   - [WithNoSecret]: Omit secret settings.
//   - [WithObfuscate]: Mask secret values.
func (c *Client) GetDrift(ctx context.Context, org string, env string, host string, app string, collection string, id string, opts ...Option) (model.Drift, error) {
	return result[model.Drift](ctx, c.request("host.compliance.show", "", opts, org, env, host, app, collection, id))
}

// DeleteDrift deletes a resource's drift report, without changing the host.
//
//	DELETE /organizations/{org}/environments/{env}/hosts/{host}/compliance/applications/{app}/{type}/{id}
func (c *Client) DeleteDrift(ctx context.Context, org string, env string, host string, app string, collection string, id string, opts ...Option) error {
	return c.request("host.compliance.delete", "", opts, org, env, host, app, collection, id).run(ctx)
}

// DeleteAllDrift deletes all drift reports of a host, without changing the host.
//
//	DELETE /organizations/{org}/environments/{env}/hosts/{host}/compliance
func (c *Client) DeleteAllDrift(ctx context.Context, org string, env string, host string, opts ...Option) error {
	return c.request("host.compliance.clear", "", opts, org, env, host).run(ctx)
}

// RebuildHost queues a change that applies all applications of a host again.
// If there is nothing to do, the change is done and has no tasks.
//
//	PUT /organizations/{org}/environments/{env}/hosts/{host}/compliance/_rebuild
func (c *Client) RebuildHost(ctx context.Context, org string, env string, host string, opts ...Option) (model.ChangeView, error) {
	return result[model.ChangeView](ctx, c.request("host.compliance.rebuild", "", opts, org, env, host))
}

// ListOrganizationAudit returns the audit log of an organization.
//
//	GET /organizations/{org}/audit
//
// Options:
//   - [WithOrder]: Which entries come first; oldest by default.
//   - [WithLimit]: Return at most this many records.
//   - [WithActor]: Only records of this user or key.
//   - [WithKind]: Only records of this kind of actor.
//   - [WithAction]: Only records of this operation, such as settings.update.
//   - [WithObject]: Only records about the object with this path.
//   - [WithRefused]: With true, only refused requests and failed logins. With false, only the other records.
//   - [WithRead]: With true, only reads of secrets; with false, only changes.
//   - [WithText]: Only entries that contain this string, in any case.
//   - [WithCursor]: Continue after the record or response that has this cursor.
//   - [WithSince]: Start of the period: a time such as 2026-01-31T12:00:00Z, a day, or an age such as 24h.
//   - [WithUntil]: End of the period, in the same form as since.
func (c *Client) ListOrganizationAudit(ctx context.Context, org string, opts ...Option) (spec.AuditList, error) {
	return result[spec.AuditList](ctx, c.request("audit.list", "", opts, org))
}

// ListOrganizationNotices returns the notification log of an organization.
//
//	GET /organizations/{org}/notification
//
// Options:
//   - [WithText]: Only entries that contain this string, in any case.
//   - [WithOrder]: Which entries come first; oldest by default.
//   - [WithSince]: Start of the period: a time such as 2026-01-31T12:00:00Z, a day, or an age such as 24h.
//   - [WithUntil]: End of the period, in the same form as since.
//   - [WithLimit]: Return at most this many items.
//   - [WithCursor]: Continue after the response that has this cursor.
func (c *Client) ListOrganizationNotices(ctx context.Context, org string, opts ...Option) (spec.LogList, error) {
	return result[spec.LogList](ctx, c.request("notification.list", "", opts, org))
}

// ListOrganizationAgentLog returns the log of an organization's agents.
//
//	GET /organizations/{org}/agent
//
// Options:
//   - [WithText]: Only entries that contain this string, in any case.
//   - [WithOrder]: Which entries come first; oldest by default.
//   - [WithSince]: Start of the period: a time such as 2026-01-31T12:00:00Z, a day, or an age such as 24h.
//   - [WithUntil]: End of the period, in the same form as since.
//   - [WithLimit]: Return at most this many items.
//   - [WithCursor]: Continue after the response that has this cursor.
func (c *Client) ListOrganizationAgentLog(ctx context.Context, org string, opts ...Option) (spec.LogList, error) {
	return result[spec.LogList](ctx, c.request("agent.list", "", opts, org))
}

// ListOrganizationOtherLog returns an organization's log entries that belong to none of its other logs.
//
//	GET /organizations/{org}/other
//
// Options:
//   - [WithText]: Only entries that contain this string, in any case.
//   - [WithOrder]: Which entries come first; oldest by default.
//   - [WithSince]: Start of the period: a time such as 2026-01-31T12:00:00Z, a day, or an age such as 24h.
//   - [WithUntil]: End of the period, in the same form as since.
//   - [WithLimit]: Return at most this many items.
//   - [WithCursor]: Continue after the response that has this cursor.
func (c *Client) ListOrganizationOtherLog(ctx context.Context, org string, opts ...Option) (spec.LogList, error) {
	return result[spec.LogList](ctx, c.request("other.list", "", opts, org))
}

// ListEnvironmentAudit returns the audit log of an environment.
//
//	GET /organizations/{org}/environments/{env}/audit
//
// Options:
//   - [WithOrder]: Which entries come first; oldest by default.
//   - [WithLimit]: Return at most this many records.
//   - [WithActor]: Only records of this user or key.
//   - [WithKind]: Only records of this kind of actor.
//   - [WithAction]: Only records of this operation, such as settings.update.
//   - [WithObject]: Only records about the object with this path.
//   - [WithRefused]: With true, only refused requests and failed logins. With false, only the other records.
//   - [WithRead]: With true, only reads of secrets; with false, only changes.
//   - [WithText]: Only entries that contain this string, in any case.
//   - [WithCursor]: Continue after the record or response that has this cursor.
//   - [WithSince]: Start of the period: a time such as 2026-01-31T12:00:00Z, a day, or an age such as 24h.
//   - [WithUntil]: End of the period, in the same form as since.
func (c *Client) ListEnvironmentAudit(ctx context.Context, org string, env string, opts ...Option) (spec.AuditList, error) {
	return result[spec.AuditList](ctx, c.request("environment.audit.list", "", opts, org, env))
}

// ListEnvironmentNotices returns the notification log of an environment.
//
//	GET /organizations/{org}/environments/{env}/notification
//
// Options:
//   - [WithText]: Only entries that contain this string, in any case.
//   - [WithOrder]: Which entries come first; oldest by default.
//   - [WithSince]: Start of the period: a time such as 2026-01-31T12:00:00Z, a day, or an age such as 24h.
//   - [WithUntil]: End of the period, in the same form as since.
//   - [WithLimit]: Return at most this many items.
//   - [WithCursor]: Continue after the response that has this cursor.
func (c *Client) ListEnvironmentNotices(ctx context.Context, org string, env string, opts ...Option) (spec.LogList, error) {
	return result[spec.LogList](ctx, c.request("environment.notification.list", "", opts, org, env))
}

// ListEnvironmentAgentLog returns the log of an environment's agents.
//
//	GET /organizations/{org}/environments/{env}/agent
//
// Options:
//   - [WithText]: Only entries that contain this string, in any case.
//   - [WithOrder]: Which entries come first; oldest by default.
//   - [WithSince]: Start of the period: a time such as 2026-01-31T12:00:00Z, a day, or an age such as 24h.
//   - [WithUntil]: End of the period, in the same form as since.
//   - [WithLimit]: Return at most this many items.
//   - [WithCursor]: Continue after the response that has this cursor.
func (c *Client) ListEnvironmentAgentLog(ctx context.Context, org string, env string, opts ...Option) (spec.LogList, error) {
	return result[spec.LogList](ctx, c.request("environment.agent.list", "", opts, org, env))
}

// ListEnvironmentOtherLog returns an environment's log entries that belong to none of its other logs.
//
//	GET /organizations/{org}/environments/{env}/other
//
// Options:
//   - [WithText]: Only entries that contain this string, in any case.
//   - [WithOrder]: Which entries come first; oldest by default.
//   - [WithSince]: Start of the period: a time such as 2026-01-31T12:00:00Z, a day, or an age such as 24h.
//   - [WithUntil]: End of the period, in the same form as since.
//   - [WithLimit]: Return at most this many items.
//   - [WithCursor]: Continue after the response that has this cursor.
func (c *Client) ListEnvironmentOtherLog(ctx context.Context, org string, env string, opts ...Option) (spec.LogList, error) {
	return result[spec.LogList](ctx, c.request("environment.other.list", "", opts, org, env))
}

// ListHostAudit returns the audit log of a host.
//
//	GET /organizations/{org}/environments/{env}/hosts/{host}/audit
//
// Options:
//   - [WithOrder]: Which entries come first; oldest by default.
//   - [WithLimit]: Return at most this many records.
//   - [WithActor]: Only records of this user or key.
//   - [WithKind]: Only records of this kind of actor.
//   - [WithAction]: Only records of this operation, such as settings.update.
//   - [WithObject]: Only records about the object with this path.
//   - [WithRefused]: With true, only refused requests and failed logins. With false, only the other records.
//   - [WithRead]: With true, only reads of secrets; with false, only changes.
//   - [WithText]: Only entries that contain this string, in any case.
//   - [WithCursor]: Continue after the record or response that has this cursor.
//   - [WithSince]: Start of the period: a time such as 2026-01-31T12:00:00Z, a day, or an age such as 24h.
//   - [WithUntil]: End of the period, in the same form as since.
func (c *Client) ListHostAudit(ctx context.Context, org string, env string, host string, opts ...Option) (spec.AuditList, error) {
	return result[spec.AuditList](ctx, c.request("host.audit.list", "", opts, org, env, host))
}

// ListHostNotices returns the notification log of a host.
//
//	GET /organizations/{org}/environments/{env}/hosts/{host}/notification
//
// Options:
//   - [WithText]: Only entries that contain this string, in any case.
//   - [WithOrder]: Which entries come first; oldest by default.
//   - [WithSince]: Start of the period: a time such as 2026-01-31T12:00:00Z, a day, or an age such as 24h.
//   - [WithUntil]: End of the period, in the same form as since.
//   - [WithLimit]: Return at most this many items.
//   - [WithCursor]: Continue after the response that has this cursor.
func (c *Client) ListHostNotices(ctx context.Context, org string, env string, host string, opts ...Option) (spec.LogList, error) {
	return result[spec.LogList](ctx, c.request("host.notification.list", "", opts, org, env, host))
}

// ListHostOtherLog returns a host's log entries that belong to none of its other logs.
//
//	GET /organizations/{org}/environments/{env}/hosts/{host}/other
//
// Options:
//   - [WithText]: Only entries that contain this string, in any case.
//   - [WithOrder]: Which entries come first; oldest by default.
//   - [WithSince]: Start of the period: a time such as 2026-01-31T12:00:00Z, a day, or an age such as 24h.
//   - [WithUntil]: End of the period, in the same form as since.
//   - [WithLimit]: Return at most this many items.
//   - [WithCursor]: Continue after the response that has this cursor.
func (c *Client) ListHostOtherLog(ctx context.Context, org string, env string, host string, opts ...Option) (spec.LogList, error) {
	return result[spec.LogList](ctx, c.request("host.other.list", "", opts, org, env, host))
}

// ListPlatforms returns every platform that the caller may see.
//
//	GET /organizations/{org}/platforms
//
// Options:
//   - [WithSecretOnly]: Show only secret settings.
//   - [WithNoSecret]: Omit secret settings.
//   - [WithObfuscate]: Mask secret values.
func (c *Client) ListPlatforms(ctx context.Context, org string, opts ...Option) ([]model.Platform, error) {
	return items[model.Platform](ctx, c.request("platforms.list", "", opts, org))
}

// CreatePlatform creates the platform in the body.
//
//	POST /organizations/{org}/platforms
//
// Options:
//   - [WithDefault]: Add the default settings, parameters and files of its driver.
//   - [WithTest]: Create it only if the driver can reach the platform.
func (c *Client) CreatePlatform(ctx context.Context, org string, body model.Platform, opts ...Option) (model.Platform, error) {
	return result[model.Platform](ctx, c.request("platforms.create", "", opts, org).json(body))
}

// GetPlatform returns one platform.
//
//	GET /organizations/{org}/platforms/{plat}
//
// Options:
//   - [WithSecretOnly]: Show only secret settings.
//   - [WithNoSecret]: Omit secret settings.
//   - [WithObfuscate]: Mask secret values.
func (c *Client) GetPlatform(ctx context.Context, org string, plat string, opts ...Option) (model.Platform, error) {
	return result[model.Platform](ctx, c.request("platforms.show", "", opts, org, plat))
}

// UpdatePlatform updates one platform. Fields that the body omits stay unchanged. It ignores settings, which have their own routes.
//
//	PUT /organizations/{org}/platforms/{plat}
//
// Options:
//   - [WithForce]: Apply all affected resources to their hosts again, even if nothing differs.
func (c *Client) UpdatePlatform(ctx context.Context, org string, plat string, body model.Platform, opts ...Option) (model.Platform, error) {
	return result[model.Platform](ctx, c.request("platforms.update", "", opts, org, plat).json(body))
}

// DeletePlatform deletes one platform.
//
//	DELETE /organizations/{org}/platforms/{plat}
func (c *Client) DeletePlatform(ctx context.Context, org string, plat string, opts ...Option) error {
	return c.request("platforms.delete", "", opts, org, plat).run(ctx)
}

// ClonePlatform copies a platform.
//
//	PUT /organizations/{org}/platforms/{plat}/_clone
func (c *Client) ClonePlatform(ctx context.Context, org string, plat string, name string, opts ...Option) (model.Platform, error) {
	return result[model.Platform](ctx, c.request("platforms.clone", "", opts, org, plat, name))
}

// ListImages returns the images on a platform.
//
//	GET /organizations/{org}/platforms/{plat}/images
func (c *Client) ListImages(ctx context.Context, org string, plat string, opts ...Option) ([]model.Image, error) {
	return items[model.Image](ctx, c.request("platforms.images.show", "", opts, org, plat))
}

// ListImageParameters returns the parameters that the platform's driver has for new images.
//
//	GET /organizations/{org}/platforms/{plat}/driver/image_parameters
func (c *Client) ListImageParameters(ctx context.Context, org string, plat string, opts ...Option) ([]model.Parameter, error) {
	return items[model.Parameter](ctx, c.request("platforms.driver.image_parameters.show", "", opts, org, plat))
}

// ListDistributions returns every distribution that the caller may see.
//
//	GET /organizations/{org}/distributions
//
// Options:
//   - [WithSecretOnly]: Show only secret settings.
//   - [WithNoSecret]: Omit secret settings.
//   - [WithObfuscate]: Mask secret values.
func (c *Client) ListDistributions(ctx context.Context, org string, opts ...Option) ([]model.Distribution, error) {
	return items[model.Distribution](ctx, c.request("distributions.list", "", opts, org))
}

// CreateDistribution creates the distribution in the body.
//
//	POST /organizations/{org}/distributions
//
// Options:
//   - [WithFlavor]: Flavor whose parameters it gets.
//   - [WithDefault]: With false, omit the files and settings of the flavor.
func (c *Client) CreateDistribution(ctx context.Context, org string, body model.Distribution, opts ...Option) (model.Distribution, error) {
	return result[model.Distribution](ctx, c.request("distributions.create", "", opts, org).json(body))
}

// GetDistribution returns one distribution.
//
//	GET /organizations/{org}/distributions/{dist}
//
// Options:
//   - [WithSecretOnly]: Show only secret settings.
//   - [WithNoSecret]: Omit secret settings.
//   - [WithObfuscate]: Mask secret values.
func (c *Client) GetDistribution(ctx context.Context, org string, dist string, opts ...Option) (model.Distribution, error) {
	return result[model.Distribution](ctx, c.request("distributions.show", "", opts, org, dist))
}

// UpdateDistribution updates one distribution. Fields that the body omits stay unchanged. It ignores settings, which have their own routes.
//
//	PUT /organizations/{org}/distributions/{dist}
//
// Options:
//   - [WithForce]: Apply all affected resources to their hosts again, even if nothing differs.
func (c *Client) UpdateDistribution(ctx context.Context, org string, dist string, body model.Distribution, opts ...Option) (model.Distribution, error) {
	return result[model.Distribution](ctx, c.request("distributions.update", "", opts, org, dist).json(body))
}

// DeleteDistribution deletes one distribution.
//
//	DELETE /organizations/{org}/distributions/{dist}
func (c *Client) DeleteDistribution(ctx context.Context, org string, dist string, opts ...Option) error {
	return c.request("distributions.delete", "", opts, org, dist).run(ctx)
}

// CloneDistribution copies a distribution.
//
//	PUT /organizations/{org}/distributions/{dist}/_clone
func (c *Client) CloneDistribution(ctx context.Context, org string, dist string, name string, opts ...Option) (model.Distribution, error) {
	return result[model.Distribution](ctx, c.request("distributions.clone", "", opts, org, dist, name))
}

// LockDistribution locks a distribution against changes.
//
//	POST /organizations/{org}/distributions/{dist}/lock
func (c *Client) LockDistribution(ctx context.Context, org string, dist string, opts ...Option) error {
	return c.request("distributions.lock", "", opts, org, dist).run(ctx)
}

// UnlockDistribution unlocks a distribution, so that it can be changed.
//
//	POST /organizations/{org}/distributions/{dist}/unlock
func (c *Client) UnlockDistribution(ctx context.Context, org string, dist string, opts ...Option) error {
	return c.request("distributions.unlock", "", opts, org, dist).run(ctx)
}

// ListFlavors returns the flavors from which distributions can be created.
//
//	GET /flavors
func (c *Client) ListFlavors(ctx context.Context, opts ...Option) ([]model.Flavor, error) {
	return items[model.Flavor](ctx, c.request("flavors.list", "", opts))
}

// GetFlavor returns a flavor.
//
//	GET /flavors/{flavor}
//
// Options:
//   - [WithSecretOnly]: Show only secret settings.
//   - [WithNoSecret]: Omit secret settings.
//   - [WithObfuscate]: Mask secret values.
func (c *Client) GetFlavor(ctx context.Context, flavor string, opts ...Option) (model.Flavor, error) {
	return result[model.Flavor](ctx, c.request("flavors.show", "", opts, flavor))
}

// ListApplications returns every application that the caller may see.
//
//	GET /organizations/{org}/applications
//
// Options:
//   - [WithSecretOnly]: Show only secret settings.
//   - [WithNoSecret]: Omit secret settings.
//   - [WithObfuscate]: Mask secret values.
func (c *Client) ListApplications(ctx context.Context, org string, opts ...Option) ([]model.Application, error) {
	return items[model.Application](ctx, c.request("applications.list", "", opts, org))
}

// CreateApplication creates the application in the body.
//
//	POST /organizations/{org}/applications
func (c *Client) CreateApplication(ctx context.Context, org string, body model.Application, opts ...Option) (model.Application, error) {
	return result[model.Application](ctx, c.request("applications.create", "", opts, org).json(body))
}

// GetApplication returns one application.
//
//	GET /organizations/{org}/applications/{app}
//
// Options:
//   - [WithContents]: Include the content of text files, up to 512 KiB in total. Not for applications in ComodIT's format.
//   - [WithSecretOnly]: Show only secret settings.
//   - [WithNoSecret]: Omit secret settings.
//   - [WithObfuscate]: Mask secret values.
func (c *Client) GetApplication(ctx context.Context, org string, app string, opts ...Option) (model.Application, error) {
	return result[model.Application](ctx, c.request("applications.show", "", opts, org, app))
}

// UpdateApplication updates one application. Fields that the body omits stay unchanged.
//
//	PUT /organizations/{org}/applications/{app}
//
// Options:
//   - [WithForce]: Apply all affected resources to their hosts again, even if nothing differs.
//   - [WithParts]: Also write files, their contents and parameters, as one change. A body with a name then replaces the whole application, unless it is in ComodIT's format.
func (c *Client) UpdateApplication(ctx context.Context, org string, app string, body model.Application, opts ...Option) (model.Application, error) {
	return result[model.Application](ctx, c.request("applications.update", "", opts, org, app).json(body))
}

// DeleteApplication deletes one application.
//
//	DELETE /organizations/{org}/applications/{app}
func (c *Client) DeleteApplication(ctx context.Context, org string, app string, opts ...Option) error {
	return c.request("applications.delete", "", opts, org, app).run(ctx)
}

// CloneApplication copies an application.
//
//	PUT /organizations/{org}/applications/{app}/_clone
func (c *Client) CloneApplication(ctx context.Context, org string, app string, name string, opts ...Option) (model.Application, error) {
	return result[model.Application](ctx, c.request("applications.clone", "", opts, org, app, name))
}

// LockApplication locks an application against changes.
//
//	POST /organizations/{org}/applications/{app}/lock
func (c *Client) LockApplication(ctx context.Context, org string, app string, opts ...Option) error {
	return c.request("applications.lock", "", opts, org, app).run(ctx)
}

// UnlockApplication unlocks an application, so that it can be changed.
//
//	POST /organizations/{org}/applications/{app}/unlock
func (c *Client) UnlockApplication(ctx context.Context, org string, app string, opts ...Option) error {
	return c.request("applications.unlock", "", opts, org, app).run(ctx)
}

// ListApplicationFiles returns every file of the application that the caller may see.
//
//	GET /organizations/{org}/applications/{app}/files
//
// Options:
//   - [WithSecretOnly]: Show only secret settings.
//   - [WithNoSecret]: Omit secret settings.
//   - [WithObfuscate]: Mask secret values.
func (c *Client) ListApplicationFiles(ctx context.Context, org string, app string, opts ...Option) ([]model.File, error) {
	return items[model.File](ctx, c.request("files.list", "application", opts, org, app))
}

// ListDistributionFiles returns every file of the distribution that the caller may see.
//
//	GET /organizations/{org}/distributions/{dist}/files
//
// Options:
//   - [WithSecretOnly]: Show only secret settings.
//   - [WithNoSecret]: Omit secret settings.
//   - [WithObfuscate]: Mask secret values.
func (c *Client) ListDistributionFiles(ctx context.Context, org string, dist string, opts ...Option) ([]model.File, error) {
	return items[model.File](ctx, c.request("files.list", "distribution", opts, org, dist))
}

// ListPlatformFiles returns every file of the platform that the caller may see.
//
//	GET /organizations/{org}/platforms/{plat}/files
//
// Options:
//   - [WithSecretOnly]: Show only secret settings.
//   - [WithNoSecret]: Omit secret settings.
//   - [WithObfuscate]: Mask secret values.
func (c *Client) ListPlatformFiles(ctx context.Context, org string, plat string, opts ...Option) ([]model.File, error) {
	return items[model.File](ctx, c.request("files.list", "platform", opts, org, plat))
}

// CreateApplicationFile creates the file of the application in the body.
//
//	POST /organizations/{org}/applications/{app}/files
func (c *Client) CreateApplicationFile(ctx context.Context, org string, app string, body model.File, opts ...Option) (model.File, error) {
	return result[model.File](ctx, c.request("files.create", "application", opts, org, app).json(body))
}

// CreateDistributionFile creates the file of the distribution in the body.
//
//	POST /organizations/{org}/distributions/{dist}/files
func (c *Client) CreateDistributionFile(ctx context.Context, org string, dist string, body model.File, opts ...Option) (model.File, error) {
	return result[model.File](ctx, c.request("files.create", "distribution", opts, org, dist).json(body))
}

// CreatePlatformFile creates the file of the platform in the body.
//
//	POST /organizations/{org}/platforms/{plat}/files
func (c *Client) CreatePlatformFile(ctx context.Context, org string, plat string, body model.File, opts ...Option) (model.File, error) {
	return result[model.File](ctx, c.request("files.create", "platform", opts, org, plat).json(body))
}

// GetApplicationFile returns one file of the application.
//
//	GET /organizations/{org}/applications/{app}/files/{file}
//
// Options:
//   - [WithSecretOnly]: Show only secret settings.
//   - [WithNoSecret]: Omit secret settings.
//   - [WithObfuscate]: Mask secret values.
func (c *Client) GetApplicationFile(ctx context.Context, org string, app string, file string, opts ...Option) (model.File, error) {
	return result[model.File](ctx, c.request("files.show", "application", opts, org, app, file))
}

// GetDistributionFile returns one file of the distribution.
//
//	GET /organizations/{org}/distributions/{dist}/files/{file}
//
// Options:
//   - [WithSecretOnly]: Show only secret settings.
//   - [WithNoSecret]: Omit secret settings.
//   - [WithObfuscate]: Mask secret values.
func (c *Client) GetDistributionFile(ctx context.Context, org string, dist string, file string, opts ...Option) (model.File, error) {
	return result[model.File](ctx, c.request("files.show", "distribution", opts, org, dist, file))
}

// GetPlatformFile returns one file of the platform.
//
//	GET /organizations/{org}/platforms/{plat}/files/{file}
//
// Options:
//   - [WithSecretOnly]: Show only secret settings.
//   - [WithNoSecret]: Omit secret settings.
//   - [WithObfuscate]: Mask secret values.
func (c *Client) GetPlatformFile(ctx context.Context, org string, plat string, file string, opts ...Option) (model.File, error) {
	return result[model.File](ctx, c.request("files.show", "platform", opts, org, plat, file))
}

// UpdateApplicationFile updates one file of the application. Fields that the body omits stay unchanged.
//
//	PUT /organizations/{org}/applications/{app}/files/{file}
//
// Options:
//   - [WithForce]: Apply all affected resources to their hosts again, even if nothing differs.
func (c *Client) UpdateApplicationFile(ctx context.Context, org string, app string, file string, body model.File, opts ...Option) (model.File, error) {
	return result[model.File](ctx, c.request("files.update", "application", opts, org, app, file).json(body))
}

// UpdateDistributionFile updates one file of the distribution. Fields that the body omits stay unchanged.
//
//	PUT /organizations/{org}/distributions/{dist}/files/{file}
//
// Options:
//   - [WithForce]: Apply all affected resources to their hosts again, even if nothing differs.
func (c *Client) UpdateDistributionFile(ctx context.Context, org string, dist string, file string, body model.File, opts ...Option) (model.File, error) {
	return result[model.File](ctx, c.request("files.update", "distribution", opts, org, dist, file).json(body))
}

// UpdatePlatformFile updates one file of the platform. Fields that the body omits stay unchanged.
//
//	PUT /organizations/{org}/platforms/{plat}/files/{file}
//
// Options:
//   - [WithForce]: Apply all affected resources to their hosts again, even if nothing differs.
func (c *Client) UpdatePlatformFile(ctx context.Context, org string, plat string, file string, body model.File, opts ...Option) (model.File, error) {
	return result[model.File](ctx, c.request("files.update", "platform", opts, org, plat, file).json(body))
}

// DeleteApplicationFile deletes one file of the application.
//
//	DELETE /organizations/{org}/applications/{app}/files/{file}
func (c *Client) DeleteApplicationFile(ctx context.Context, org string, app string, file string, opts ...Option) error {
	return c.request("files.delete", "application", opts, org, app, file).run(ctx)
}

// DeleteDistributionFile deletes one file of the distribution.
//
//	DELETE /organizations/{org}/distributions/{dist}/files/{file}
func (c *Client) DeleteDistributionFile(ctx context.Context, org string, dist string, file string, opts ...Option) error {
	return c.request("files.delete", "distribution", opts, org, dist, file).run(ctx)
}

// DeletePlatformFile deletes one file of the platform.
//
//	DELETE /organizations/{org}/platforms/{plat}/files/{file}
func (c *Client) DeletePlatformFile(ctx context.Context, org string, plat string, file string, opts ...Option) error {
	return c.request("files.delete", "platform", opts, org, plat, file).run(ctx)
}

// DownloadApplicationFile returns the template of a file of the application.
//
//	GET /organizations/{org}/applications/{app}/files/{file}/content
func (c *Client) DownloadApplicationFile(ctx context.Context, org string, app string, file string, opts ...Option) ([]byte, error) {
	return result[[]byte](ctx, c.request("files.content.show", "application", opts, org, app, file))
}

// DownloadDistributionFile returns the template of a file of the distribution.
//
//	GET /organizations/{org}/distributions/{dist}/files/{file}/content
func (c *Client) DownloadDistributionFile(ctx context.Context, org string, dist string, file string, opts ...Option) ([]byte, error) {
	return result[[]byte](ctx, c.request("files.content.show", "distribution", opts, org, dist, file))
}

// DownloadPlatformFile returns the template of a file of the platform.
//
//	GET /organizations/{org}/platforms/{plat}/files/{file}/content
func (c *Client) DownloadPlatformFile(ctx context.Context, org string, plat string, file string, opts ...Option) ([]byte, error) {
	return result[[]byte](ctx, c.request("files.content.show", "platform", opts, org, plat, file))
}

// UploadApplicationFile replaces the template of a file of the application.
//
//	POST /organizations/{org}/applications/{app}/files/{file}/content
func (c *Client) UploadApplicationFile(ctx context.Context, org string, app string, file string, content []byte, opts ...Option) error {
	return c.request("files.content.set", "application", opts, org, app, file).form(content).run(ctx)
}

// UploadDistributionFile replaces the template of a file of the distribution.
//
//	POST /organizations/{org}/distributions/{dist}/files/{file}/content
func (c *Client) UploadDistributionFile(ctx context.Context, org string, dist string, file string, content []byte, opts ...Option) error {
	return c.request("files.content.set", "distribution", opts, org, dist, file).form(content).run(ctx)
}

// UploadPlatformFile replaces the template of a file of the platform.
//
//	POST /organizations/{org}/platforms/{plat}/files/{file}/content
func (c *Client) UploadPlatformFile(ctx context.Context, org string, plat string, file string, content []byte, opts ...Option) error {
	return c.request("files.content.set", "platform", opts, org, plat, file).form(content).run(ctx)
}

// ListApplicationParameters returns every parameter of the application that the caller may see.
//
//	GET /organizations/{org}/applications/{app}/parameters
//
// Options:
//   - [WithSecretOnly]: Show only secret settings.
//   - [WithNoSecret]: Omit secret settings.
//   - [WithObfuscate]: Mask secret values.
func (c *Client) ListApplicationParameters(ctx context.Context, org string, app string, opts ...Option) ([]model.Parameter, error) {
	return items[model.Parameter](ctx, c.request("parameters.list", "application", opts, org, app))
}

// ListDistributionParameters returns every parameter of the distribution that the caller may see.
//
//	GET /organizations/{org}/distributions/{dist}/parameters
//
// Options:
//   - [WithSecretOnly]: Show only secret settings.
//   - [WithNoSecret]: Omit secret settings.
//   - [WithObfuscate]: Mask secret values.
func (c *Client) ListDistributionParameters(ctx context.Context, org string, dist string, opts ...Option) ([]model.Parameter, error) {
	return items[model.Parameter](ctx, c.request("parameters.list", "distribution", opts, org, dist))
}

// ListPlatformParameters returns every parameter of the platform that the caller may see.
//
//	GET /organizations/{org}/platforms/{plat}/parameters
//
// Options:
//   - [WithSecretOnly]: Show only secret settings.
//   - [WithNoSecret]: Omit secret settings.
//   - [WithObfuscate]: Mask secret values.
func (c *Client) ListPlatformParameters(ctx context.Context, org string, plat string, opts ...Option) ([]model.Parameter, error) {
	return items[model.Parameter](ctx, c.request("parameters.list", "platform", opts, org, plat))
}

// CreateApplicationParameter creates the parameter of the application in the body.
//
//	POST /organizations/{org}/applications/{app}/parameters
func (c *Client) CreateApplicationParameter(ctx context.Context, org string, app string, body model.Parameter, opts ...Option) (model.Parameter, error) {
	return result[model.Parameter](ctx, c.request("parameters.create", "application", opts, org, app).json(body))
}

// CreateDistributionParameter creates the parameter of the distribution in the body.
//
//	POST /organizations/{org}/distributions/{dist}/parameters
func (c *Client) CreateDistributionParameter(ctx context.Context, org string, dist string, body model.Parameter, opts ...Option) (model.Parameter, error) {
	return result[model.Parameter](ctx, c.request("parameters.create", "distribution", opts, org, dist).json(body))
}

// CreatePlatformParameter creates the parameter of the platform in the body.
//
//	POST /organizations/{org}/platforms/{plat}/parameters
func (c *Client) CreatePlatformParameter(ctx context.Context, org string, plat string, body model.Parameter, opts ...Option) (model.Parameter, error) {
	return result[model.Parameter](ctx, c.request("parameters.create", "platform", opts, org, plat).json(body))
}

// GetApplicationParameter returns one parameter of the application.
//
//	GET /organizations/{org}/applications/{app}/parameters/{param}
//
// Options:
//   - [WithSecretOnly]: Show only secret settings.
//   - [WithNoSecret]: Omit secret settings.
//   - [WithObfuscate]: Mask secret values.
func (c *Client) GetApplicationParameter(ctx context.Context, org string, app string, param string, opts ...Option) (model.Parameter, error) {
	return result[model.Parameter](ctx, c.request("parameters.show", "application", opts, org, app, param))
}

// GetDistributionParameter returns one parameter of the distribution.
//
//	GET /organizations/{org}/distributions/{dist}/parameters/{param}
//
// Options:
//   - [WithSecretOnly]: Show only secret settings.
//   - [WithNoSecret]: Omit secret settings.
//   - [WithObfuscate]: Mask secret values.
func (c *Client) GetDistributionParameter(ctx context.Context, org string, dist string, param string, opts ...Option) (model.Parameter, error) {
	return result[model.Parameter](ctx, c.request("parameters.show", "distribution", opts, org, dist, param))
}

// GetPlatformParameter returns one parameter of the platform.
//
//	GET /organizations/{org}/platforms/{plat}/parameters/{param}
//
// Options:
//   - [WithSecretOnly]: Show only secret settings.
//   - [WithNoSecret]: Omit secret settings.
//   - [WithObfuscate]: Mask secret values.
func (c *Client) GetPlatformParameter(ctx context.Context, org string, plat string, param string, opts ...Option) (model.Parameter, error) {
	return result[model.Parameter](ctx, c.request("parameters.show", "platform", opts, org, plat, param))
}

// UpdateApplicationParameter updates one parameter of the application. Fields that the body omits stay unchanged.
//
//	PUT /organizations/{org}/applications/{app}/parameters/{param}
//
// Options:
//   - [WithForce]: Apply all affected resources to their hosts again, even if nothing differs.
func (c *Client) UpdateApplicationParameter(ctx context.Context, org string, app string, param string, body model.Parameter, opts ...Option) (model.Parameter, error) {
	return result[model.Parameter](ctx, c.request("parameters.update", "application", opts, org, app, param).json(body))
}

// UpdateDistributionParameter updates one parameter of the distribution. Fields that the body omits stay unchanged.
//
//	PUT /organizations/{org}/distributions/{dist}/parameters/{param}
//
// Options:
//   - [WithForce]: Apply all affected resources to their hosts again, even if nothing differs.
func (c *Client) UpdateDistributionParameter(ctx context.Context, org string, dist string, param string, body model.Parameter, opts ...Option) (model.Parameter, error) {
	return result[model.Parameter](ctx, c.request("parameters.update", "distribution", opts, org, dist, param).json(body))
}

// UpdatePlatformParameter updates one parameter of the platform. Fields that the body omits stay unchanged.
//
//	PUT /organizations/{org}/platforms/{plat}/parameters/{param}
//
// Options:
//   - [WithForce]: Apply all affected resources to their hosts again, even if nothing differs.
func (c *Client) UpdatePlatformParameter(ctx context.Context, org string, plat string, param string, body model.Parameter, opts ...Option) (model.Parameter, error) {
	return result[model.Parameter](ctx, c.request("parameters.update", "platform", opts, org, plat, param).json(body))
}

// DeleteApplicationParameter deletes one parameter of the application.
//
//	DELETE /organizations/{org}/applications/{app}/parameters/{param}
func (c *Client) DeleteApplicationParameter(ctx context.Context, org string, app string, param string, opts ...Option) error {
	return c.request("parameters.delete", "application", opts, org, app, param).run(ctx)
}

// DeleteDistributionParameter deletes one parameter of the distribution.
//
//	DELETE /organizations/{org}/distributions/{dist}/parameters/{param}
func (c *Client) DeleteDistributionParameter(ctx context.Context, org string, dist string, param string, opts ...Option) error {
	return c.request("parameters.delete", "distribution", opts, org, dist, param).run(ctx)
}

// DeletePlatformParameter deletes one parameter of the platform.
//
//	DELETE /organizations/{org}/platforms/{plat}/parameters/{param}
func (c *Client) DeletePlatformParameter(ctx context.Context, org string, plat string, param string, opts ...Option) error {
	return c.request("parameters.delete", "platform", opts, org, plat, param).run(ctx)
}

// DownloadApplicationPicture returns the picture of the application.
//
//	GET /organizations/{org}/applications/{app}/thumb
//
// Options:
//   - [WithOrEmpty]: Without a picture, return no bytes instead of 404.
func (c *Client) DownloadApplicationPicture(ctx context.Context, org string, app string, opts ...Option) ([]byte, error) {
	return result[[]byte](ctx, c.request("thumb.show", "application", opts, org, app))
}

// DownloadDistributionPicture returns the picture of the distribution.
//
//	GET /organizations/{org}/distributions/{dist}/thumb
//
// Options:
//   - [WithOrEmpty]: Without a picture, return no bytes instead of 404.
func (c *Client) DownloadDistributionPicture(ctx context.Context, org string, dist string, opts ...Option) ([]byte, error) {
	return result[[]byte](ctx, c.request("thumb.show", "distribution", opts, org, dist))
}

// UploadApplicationPicture replaces the picture of the application.
//
//	POST /organizations/{org}/applications/{app}/thumb
func (c *Client) UploadApplicationPicture(ctx context.Context, org string, app string, content []byte, opts ...Option) error {
	return c.request("thumb.set", "application", opts, org, app).form(content).run(ctx)
}

// UploadDistributionPicture replaces the picture of the distribution.
//
//	POST /organizations/{org}/distributions/{dist}/thumb
func (c *Client) UploadDistributionPicture(ctx context.Context, org string, dist string, content []byte, opts ...Option) error {
	return c.request("thumb.set", "distribution", opts, org, dist).form(content).run(ctx)
}

// ListJobs returns every job that the caller may see.
//
//	GET /organizations/{org}/jobs
//
// Options:
//   - [WithSecretOnly]: Show only secret settings.
//   - [WithNoSecret]: Omit secret settings.
//   - [WithObfuscate]: Mask secret values.
func (c *Client) ListJobs(ctx context.Context, org string, opts ...Option) ([]spec.Job, error) {
	return items[spec.Job](ctx, c.request("jobs.list", "", opts, org))
}

// CreateJob creates the job in the body.
//
//	POST /organizations/{org}/jobs
func (c *Client) CreateJob(ctx context.Context, org string, body spec.Job, opts ...Option) (spec.Job, error) {
	return result[spec.Job](ctx, c.request("jobs.create", "", opts, org).json(body))
}

// GetJob returns one job.
//
//	GET /organizations/{org}/jobs/{job}
//
// Options:
//   - [WithSecretOnly]: Show only secret settings.
//   - [WithNoSecret]: Omit secret settings.
//   - [WithObfuscate]: Mask secret values.
func (c *Client) GetJob(ctx context.Context, org string, job string, opts ...Option) (spec.Job, error) {
	return result[spec.Job](ctx, c.request("jobs.show", "", opts, org, job))
}

// UpdateJob updates one job. Fields that the body omits stay unchanged.
//
//	PUT /organizations/{org}/jobs/{job}
//
// Options:
//   - [WithForce]: Apply all affected resources to their hosts again, even if nothing differs.
//   - [WithObfuscate]: Mask secret values.
func (c *Client) UpdateJob(ctx context.Context, org string, job string, body spec.Job, opts ...Option) (spec.Job, error) {
	return result[spec.Job](ctx, c.request("jobs.update", "", opts, org, job).json(body))
}

// DeleteJob deletes one job.
//
//	DELETE /organizations/{org}/jobs/{job}
func (c *Client) DeleteJob(ctx context.Context, org string, job string, opts ...Option) error {
	return c.request("jobs.delete", "", opts, org, job).run(ctx)
}

// RunJob runs a job now.
//
//	PUT /organizations/{org}/jobs/{job}/_run
//
// Options:
//   - [WithWait]: Respond when the job's work is finished.
//   - [WithBatch]: Roll out to hosts in waves of this size: a number, or a percentage such as 25%.
//   - [WithMaxFailures]: Stop the rollout when this many hosts have failed.
//   - [WithCanary]: Host that receives the change before all others.
//   - [WithCheck]: Shell command that must succeed on each host after the change. It is retried for up to 5 minutes.
//   - [WithSoak]: Watch each host for this long after its check, such as 10m, and check it again.
func (c *Client) RunJob(ctx context.Context, org string, job string, opts ...Option) (spec.JobResult, error) {
	return result[spec.JobResult](ctx, c.request("jobs.run", "", opts, org, job))
}

// ListHostgroups returns every host group that the caller may see.
//
//	GET /organizations/{org}/hostgroups
//
// Options:
//   - [WithSecretOnly]: Show only secret settings.
//   - [WithNoSecret]: Omit secret settings.
//   - [WithObfuscate]: Mask secret values.
func (c *Client) ListHostgroups(ctx context.Context, org string, opts ...Option) ([]model.Hostgroup, error) {
	return items[model.Hostgroup](ctx, c.request("hostgroups.list", "", opts, org))
}

// CreateHostgroup creates the host group in the body.
//
//	POST /organizations/{org}/hostgroups
func (c *Client) CreateHostgroup(ctx context.Context, org string, body model.Hostgroup, opts ...Option) (model.Hostgroup, error) {
	return result[model.Hostgroup](ctx, c.request("hostgroups.create", "", opts, org).json(body))
}

// GetHostgroup returns one host group.
//
//	GET /organizations/{org}/hostgroups/{hg}
//
// Options:
//   - [WithSecretOnly]: Show only secret settings.
//   - [WithNoSecret]: Omit secret settings.
//   - [WithObfuscate]: Mask secret values.
func (c *Client) GetHostgroup(ctx context.Context, org string, hg string, opts ...Option) (model.Hostgroup, error) {
	return result[model.Hostgroup](ctx, c.request("hostgroups.show", "", opts, org, hg))
}

// UpdateHostgroup updates one host group. Fields that the body omits stay unchanged. It ignores settings, which have their own routes.
//
//	PUT /organizations/{org}/hostgroups/{hg}
//
// Options:
//   - [WithForce]: Apply all affected resources to their hosts again, even if nothing differs.
func (c *Client) UpdateHostgroup(ctx context.Context, org string, hg string, body model.Hostgroup, opts ...Option) (model.Hostgroup, error) {
	return result[model.Hostgroup](ctx, c.request("hostgroups.update", "", opts, org, hg).json(body))
}

// DeleteHostgroup deletes one host group.
//
//	DELETE /organizations/{org}/hostgroups/{hg}
func (c *Client) DeleteHostgroup(ctx context.Context, org string, hg string, opts ...Option) error {
	return c.request("hostgroups.delete", "", opts, org, hg).run(ctx)
}

// ListHostgroupSettings returns the settings of a host group.
//
//	GET /organizations/{org}/hostgroups/{hg}/settings
//
// Options:
//   - [WithKey]: Only the settings with this key.
//   - [WithSecretOnly]: Show only secret settings.
//   - [WithNoSecret]: Omit secret settings.
//   - [WithObfuscate]: Mask secret values.
func (c *Client) ListHostgroupSettings(ctx context.Context, org string, hg string, opts ...Option) ([]model.Setting, error) {
	return items[model.Setting](ctx, c.request("hostgroups.settings.list", "", opts, org, hg))
}

// CreateHostgroupSetting adds a setting to a host group.
//
//	POST /organizations/{org}/hostgroups/{hg}/settings
//
// Options:
//   - [WithTriggerApplicationHandler]: Run the handlers of applications; true by default.
//   - [WithTriggerOrchestrationHandler]: Start the workflows that the setting triggers; true by default.
func (c *Client) CreateHostgroupSetting(ctx context.Context, org string, hg string, body model.Setting, opts ...Option) (model.Setting, error) {
	return result[model.Setting](ctx, c.request("hostgroups.settings.create", "", opts, org, hg).json(body))
}

// GetHostgroupSetting returns a setting of a host group.
//
//	GET /organizations/{org}/hostgroups/{hg}/settings/{key}
//
// Options:
//   - [WithSecretOnly]: Show only secret settings.
//   - [WithNoSecret]: Omit secret settings.
//   - [WithObfuscate]: Mask secret values.
func (c *Client) GetHostgroupSetting(ctx context.Context, org string, hg string, key string, opts ...Option) (model.Setting, error) {
	return result[model.Setting](ctx, c.request("hostgroups.settings.show", "", opts, org, hg, key))
}

// UpdateHostgroupSetting changes a setting of a host group.
//
//	PUT /organizations/{org}/hostgroups/{hg}/settings/{key}
//
// Options:
//   - [WithForce]: Apply all affected resources to their hosts again, even if nothing differs.
//   - [WithTriggerApplicationHandler]: Run the handlers of applications; true by default.
//   - [WithTriggerOrchestrationHandler]: Start the workflows that the setting triggers; true by default.
func (c *Client) UpdateHostgroupSetting(ctx context.Context, org string, hg string, key string, body model.Setting, opts ...Option) (model.Setting, error) {
	return result[model.Setting](ctx, c.request("hostgroups.settings.update", "", opts, org, hg, key).json(body))
}

// DeleteHostgroupSetting deletes a setting of a host group.
//
//	DELETE /organizations/{org}/hostgroups/{hg}/settings/{key}
//
// Options:
//   - [WithTriggerApplicationHandler]: Run the handlers of applications; true by default.
//   - [WithTriggerOrchestrationHandler]: Start the workflows that the setting triggers; true by default.
func (c *Client) DeleteHostgroupSetting(ctx context.Context, org string, hg string, key string, opts ...Option) error {
	return c.request("hostgroups.settings.delete", "", opts, org, hg, key).run(ctx)
}

// SetHostgroupSettings replaces the settings of a host group in one transaction, and returns them.
//
//	PUT /organizations/{org}/hostgroups/{hg}/settings
//
// Options:
//   - [WithNoDelete]: Keep the settings that the body omits.
//   - [WithTriggerApplicationHandler]: Run the handlers of applications; true by default.
//   - [WithTriggerOrchestrationHandler]: Start the workflows that the setting triggers; true by default.
func (c *Client) SetHostgroupSettings(ctx context.Context, org string, hg string, body model.SettingBulk, opts ...Option) ([]model.Setting, error) {
	return items[model.Setting](ctx, c.request("hostgroups.settings.bulk", "", opts, org, hg).json(body))
}

// ListRpmModules returns every rpm module that the caller may see.
//
//	GET /organizations/{org}/applications/{app}/rpmmodules
//
// Options:
//   - [WithSecretOnly]: Show only secret settings.
//   - [WithNoSecret]: Omit secret settings.
//   - [WithObfuscate]: Mask secret values.
func (c *Client) ListRpmModules(ctx context.Context, org string, app string, opts ...Option) ([]model.RpmModule, error) {
	return items[model.RpmModule](ctx, c.request("applications.rpmmodules.list", "", opts, org, app))
}

// CreateRpmModule creates the rpm module in the body.
//
//	POST /organizations/{org}/applications/{app}/rpmmodules
func (c *Client) CreateRpmModule(ctx context.Context, org string, app string, body model.RpmModule, opts ...Option) (model.RpmModule, error) {
	return result[model.RpmModule](ctx, c.request("applications.rpmmodules.create", "", opts, org, app).json(body))
}

// GetRpmModule returns one rpm module.
//
//	GET /organizations/{org}/applications/{app}/rpmmodules/{mod}
//
// Options:
//   - [WithSecretOnly]: Show only secret settings.
//   - [WithNoSecret]: Omit secret settings.
//   - [WithObfuscate]: Mask secret values.
func (c *Client) GetRpmModule(ctx context.Context, org string, app string, mod string, opts ...Option) (model.RpmModule, error) {
	return result[model.RpmModule](ctx, c.request("applications.rpmmodules.show", "", opts, org, app, mod))
}

// UpdateRpmModule updates one rpm module. Fields that the body omits stay unchanged.
//
//	PUT /organizations/{org}/applications/{app}/rpmmodules/{mod}
//
// Options:
//   - [WithForce]: Apply all affected resources to their hosts again, even if nothing differs.
func (c *Client) UpdateRpmModule(ctx context.Context, org string, app string, mod string, body model.RpmModule, opts ...Option) (model.RpmModule, error) {
	return result[model.RpmModule](ctx, c.request("applications.rpmmodules.update", "", opts, org, app, mod).json(body))
}

// DeleteRpmModule deletes one rpm module.
//
//	DELETE /organizations/{org}/applications/{app}/rpmmodules/{mod}
func (c *Client) DeleteRpmModule(ctx context.Context, org string, app string, mod string, opts ...Option) error {
	return c.request("applications.rpmmodules.delete", "", opts, org, app, mod).run(ctx)
}

// ListGits returns every git repository that the caller may see.
//
//	GET /organizations/{org}/applications/{app}/gits
//
// Options:
//   - [WithSecretOnly]: Show only secret settings.
//   - [WithNoSecret]: Omit secret settings.
//   - [WithObfuscate]: Mask secret values.
func (c *Client) ListGits(ctx context.Context, org string, app string, opts ...Option) ([]model.Git, error) {
	return items[model.Git](ctx, c.request("applications.gits.list", "", opts, org, app))
}

// CreateGit creates the git repository in the body.
//
//	POST /organizations/{org}/applications/{app}/gits
func (c *Client) CreateGit(ctx context.Context, org string, app string, body model.Git, opts ...Option) (model.Git, error) {
	return result[model.Git](ctx, c.request("applications.gits.create", "", opts, org, app).json(body))
}

// GetGit returns one git repository.
//
//	GET /organizations/{org}/applications/{app}/gits/{git}
//
// Options:
//   - [WithSecretOnly]: Show only secret settings.
//   - [WithNoSecret]: Omit secret settings.
//   - [WithObfuscate]: Mask secret values.
func (c *Client) GetGit(ctx context.Context, org string, app string, git string, opts ...Option) (model.Git, error) {
	return result[model.Git](ctx, c.request("applications.gits.show", "", opts, org, app, git))
}

// UpdateGit updates one git repository. Fields that the body omits stay unchanged.
//
//	PUT /organizations/{org}/applications/{app}/gits/{git}
//
// Options:
//   - [WithForce]: Apply all affected resources to their hosts again, even if nothing differs.
//   - [WithObfuscate]: Mask secret values.
func (c *Client) UpdateGit(ctx context.Context, org string, app string, git string, body model.Git, opts ...Option) (model.Git, error) {
	return result[model.Git](ctx, c.request("applications.gits.update", "", opts, org, app, git).json(body))
}

// DeleteGit deletes one git repository.
//
//	DELETE /organizations/{org}/applications/{app}/gits/{git}
func (c *Client) DeleteGit(ctx context.Context, org string, app string, git string, opts ...Option) error {
	return c.request("applications.gits.delete", "", opts, org, app, git).run(ctx)
}

// ListOrchestrations returns every orchestration that the caller may see.
//
//	GET /organizations/{org}/orchestrations
//
// Options:
//   - [WithSecretOnly]: Show only secret settings.
//   - [WithNoSecret]: Omit secret settings.
//   - [WithObfuscate]: Mask secret values.
func (c *Client) ListOrchestrations(ctx context.Context, org string, opts ...Option) ([]spec.Orchestration, error) {
	return items[spec.Orchestration](ctx, c.request("orchestrations.list", "", opts, org))
}

// CreateOrchestration creates the orchestration in the body.
//
//	POST /organizations/{org}/orchestrations
func (c *Client) CreateOrchestration(ctx context.Context, org string, body spec.Orchestration, opts ...Option) (spec.Orchestration, error) {
	return result[spec.Orchestration](ctx, c.request("orchestrations.create", "", opts, org).json(body))
}

// GetOrchestration returns one orchestration.
//
//	GET /organizations/{org}/orchestrations/{orch}
//
// Options:
//   - [WithSecretOnly]: Show only secret settings.
//   - [WithNoSecret]: Omit secret settings.
//   - [WithObfuscate]: Mask secret values.
func (c *Client) GetOrchestration(ctx context.Context, org string, orch string, opts ...Option) (spec.Orchestration, error) {
	return result[spec.Orchestration](ctx, c.request("orchestrations.show", "", opts, org, orch))
}

// UpdateOrchestration updates one orchestration. Fields that the body omits stay unchanged.
//
//	PUT /organizations/{org}/orchestrations/{orch}
//
// Options:
//   - [WithForce]: Apply all affected resources to their hosts again, even if nothing differs.
func (c *Client) UpdateOrchestration(ctx context.Context, org string, orch string, body spec.Orchestration, opts ...Option) (spec.Orchestration, error) {
	return result[spec.Orchestration](ctx, c.request("orchestrations.update", "", opts, org, orch).json(body))
}

// DeleteOrchestration deletes one orchestration.
//
//	DELETE /organizations/{org}/orchestrations/{orch}
func (c *Client) DeleteOrchestration(ctx context.Context, org string, orch string, opts ...Option) error {
	return c.request("orchestrations.delete", "", opts, org, orch).run(ctx)
}

// CloneOrchestration copies an orchestration.
//
//	PUT /organizations/{org}/orchestrations/{orch}/_clone
func (c *Client) CloneOrchestration(ctx context.Context, org string, orch string, name string, opts ...Option) (spec.Orchestration, error) {
	return result[spec.Orchestration](ctx, c.request("orchestrations.clone", "", opts, org, orch, name))
}

// RunOrchestration starts a run of an orchestration on its hosts.
//
//	PUT /organizations/{org}/orchestrations/{orch}/_run
//
// Options:
//   - [WithBatch]: Roll out to hosts in waves of this size: a number, or a percentage such as 25%.
//   - [WithMaxFailures]: Stop the rollout when this many hosts have failed.
//   - [WithCanary]: Host that receives the change before all others.
//   - [WithCheck]: Shell command that must succeed on each host after the change. It is retried for up to 5 minutes.
//   - [WithSoak]: Watch each host for this long after its check, such as 10m, and check it again.
func (c *Client) RunOrchestration(ctx context.Context, org string, orch string, opts ...Option) (spec.OrchestrationContext, error) {
	return result[spec.OrchestrationContext](ctx, c.request("orchestrations.run", "", opts, org, orch))
}

// ListOrchestrationContexts returns the last 100 runs of an orchestration, newest first.
//
//	GET /organizations/{org}/orchestrations/{orch}/contexts
func (c *Client) ListOrchestrationContexts(ctx context.Context, org string, orch string, opts ...Option) ([]spec.OrchestrationContext, error) {
	return items[spec.OrchestrationContext](ctx, c.request("orchestrations.contexts.list", "", opts, org, orch))
}

// GetOrchestrationContext returns the progress of a run of an orchestration.
//
//	GET /organizations/{org}/orchestrations/{orch}/contexts/{ctx}
func (c *Client) GetOrchestrationContext(ctx context.Context, org string, orch string, id string, opts ...Option) (spec.OrchestrationContext, error) {
	return result[spec.OrchestrationContext](ctx, c.request("orchestrations.contexts.show", "", opts, org, orch, id))
}

// PauseOrchestrationContext pauses a run of an orchestration, so that it starts no more operations.
//
//	PUT /organizations/{org}/orchestrations/{orch}/contexts/{ctx}/_pause
func (c *Client) PauseOrchestrationContext(ctx context.Context, org string, orch string, id string, opts ...Option) (spec.OrchestrationContext, error) {
	return result[spec.OrchestrationContext](ctx, c.request("orchestrations.contexts.pause", "", opts, org, orch, id))
}

// CancelOrchestrationContext ends a run of an orchestration after the operations that have already started.
//
//	PUT /organizations/{org}/orchestrations/{orch}/contexts/{ctx}/_cancel
func (c *Client) CancelOrchestrationContext(ctx context.Context, org string, orch string, id string, opts ...Option) (spec.OrchestrationContext, error) {
	return result[spec.OrchestrationContext](ctx, c.request("orchestrations.contexts.cancel", "", opts, org, orch, id))
}

// ResumeOrchestrationContext resumes a paused run of an orchestration.
//
//	PUT /organizations/{org}/orchestrations/{orch}/contexts/{ctx}/_resume
func (c *Client) ResumeOrchestrationContext(ctx context.Context, org string, orch string, id string, opts ...Option) (spec.OrchestrationContext, error) {
	return result[spec.OrchestrationContext](ctx, c.request("orchestrations.contexts.resume", "", opts, org, orch, id))
}

// RestartOrchestrationContext continues a run of an orchestration after a failure, by retrying or skipping what failed.
//
//	PUT /organizations/{org}/orchestrations/{orch}/contexts/{ctx}/_restart
func (c *Client) RestartOrchestrationContext(ctx context.Context, org string, orch string, id string, body spec.RestartRequest, opts ...Option) (spec.OrchestrationContext, error) {
	return result[spec.OrchestrationContext](ctx, c.request("orchestrations.contexts.restart", "", opts, org, orch, id).json(body))
}

// ListOrchestrationHandlers returns every handler that the caller may see.
//
//	GET /organizations/{org}/orchestrations/{orch}/handlers
//
// Options:
//   - [WithSecretOnly]: Show only secret settings.
//   - [WithNoSecret]: Omit secret settings.
//   - [WithObfuscate]: Mask secret values.
func (c *Client) ListOrchestrationHandlers(ctx context.Context, org string, orch string, opts ...Option) ([]spec.OrchestrationHandler, error) {
	return items[spec.OrchestrationHandler](ctx, c.request("orchestrations.handlers.list", "", opts, org, orch))
}

// CreateOrchestrationHandler creates the handler in the body.
//
//	POST /organizations/{org}/orchestrations/{orch}/handlers
func (c *Client) CreateOrchestrationHandler(ctx context.Context, org string, orch string, body spec.OrchestrationHandler, opts ...Option) (spec.OrchestrationHandler, error) {
	return result[spec.OrchestrationHandler](ctx, c.request("orchestrations.handlers.create", "", opts, org, orch).json(body))
}

// GetOrchestrationHandler returns one handler.
//
//	GET /organizations/{org}/orchestrations/{orch}/handlers/{handler}
//
// Options:
//   - [WithSecretOnly]: Show only secret settings.
//   - [WithNoSecret]: Omit secret settings.
//   - [WithObfuscate]: Mask secret values.
func (c *Client) GetOrchestrationHandler(ctx context.Context, org string, orch string, handler string, opts ...Option) (spec.OrchestrationHandler, error) {
	return result[spec.OrchestrationHandler](ctx, c.request("orchestrations.handlers.show", "", opts, org, orch, handler))
}

// UpdateOrchestrationHandler updates one handler. Fields that the body omits stay unchanged.
//
//	PUT /organizations/{org}/orchestrations/{orch}/handlers/{handler}
//
// Options:
//   - [WithForce]: Apply all affected resources to their hosts again, even if nothing differs.
func (c *Client) UpdateOrchestrationHandler(ctx context.Context, org string, orch string, handler string, body spec.OrchestrationHandler, opts ...Option) (spec.OrchestrationHandler, error) {
	return result[spec.OrchestrationHandler](ctx, c.request("orchestrations.handlers.update", "", opts, org, orch, handler).json(body))
}

// DeleteOrchestrationHandler deletes one handler.
//
//	DELETE /organizations/{org}/orchestrations/{orch}/handlers/{handler}
func (c *Client) DeleteOrchestrationHandler(ctx context.Context, org string, orch string, handler string, opts ...Option) error {
	return c.request("orchestrations.handlers.delete", "", opts, org, orch, handler).run(ctx)
}

// ListHostOrchestrations returns the orchestrations that concern a host.
//
//	GET /organizations/{org}/environments/{env}/hosts/{host}/orchestrations
//
// Options:
//   - [WithObfuscate]: Mask secret values.
func (c *Client) ListHostOrchestrations(ctx context.Context, org string, env string, host string, opts ...Option) ([]spec.Orchestration, error) {
	return items[spec.Orchestration](ctx, c.request("host.orchestrations.list", "", opts, org, env, host))
}

// RunHostOrchestration starts a run of an orchestration on one host.
//
//	PUT /organizations/{org}/environments/{env}/hosts/{host}/orchestrations/{orch}/_run
//
// Options:
//   - [WithBatch]: Roll out to hosts in waves of this size: a number, or a percentage such as 25%.
//   - [WithMaxFailures]: Stop the rollout when this many hosts have failed.
//   - [WithCanary]: Host that receives the change before all others.
//   - [WithCheck]: Shell command that must succeed on each host after the change. It is retried for up to 5 minutes.
//   - [WithSoak]: Watch each host for this long after its check, such as 10m, and check it again.
func (c *Client) RunHostOrchestration(ctx context.Context, org string, env string, host string, orch string, opts ...Option) (spec.OrchestrationContext, error) {
	return result[spec.OrchestrationContext](ctx, c.request("host.orchestrations.run", "", opts, org, env, host, orch))
}

// ListPipelines returns every pipeline that the caller may see.
//
//	GET /organizations/{org}/pipelines
//
// Options:
//   - [WithSecretOnly]: Show only secret settings.
//   - [WithNoSecret]: Omit secret settings.
//   - [WithObfuscate]: Mask secret values.
func (c *Client) ListPipelines(ctx context.Context, org string, opts ...Option) ([]spec.Pipeline, error) {
	return items[spec.Pipeline](ctx, c.request("pipelines.list", "", opts, org))
}

// CreatePipeline creates the pipeline in the body.
//
//	POST /organizations/{org}/pipelines
func (c *Client) CreatePipeline(ctx context.Context, org string, body spec.Pipeline, opts ...Option) (spec.Pipeline, error) {
	return result[spec.Pipeline](ctx, c.request("pipelines.create", "", opts, org).json(body))
}

// GetPipeline returns one pipeline.
//
//	GET /organizations/{org}/pipelines/{pipe}
//
// Options:
//   - [WithSecretOnly]: Show only secret settings.
//   - [WithNoSecret]: Omit secret settings.
//   - [WithObfuscate]: Mask secret values.
func (c *Client) GetPipeline(ctx context.Context, org string, pipe string, opts ...Option) (spec.Pipeline, error) {
	return result[spec.Pipeline](ctx, c.request("pipelines.show", "", opts, org, pipe))
}

// UpdatePipeline updates one pipeline. Fields that the body omits stay unchanged.
//
//	PUT /organizations/{org}/pipelines/{pipe}
//
// Options:
//   - [WithForce]: Apply all affected resources to their hosts again, even if nothing differs.
func (c *Client) UpdatePipeline(ctx context.Context, org string, pipe string, body spec.Pipeline, opts ...Option) (spec.Pipeline, error) {
	return result[spec.Pipeline](ctx, c.request("pipelines.update", "", opts, org, pipe).json(body))
}

// DeletePipeline deletes one pipeline.
//
//	DELETE /organizations/{org}/pipelines/{pipe}
func (c *Client) DeletePipeline(ctx context.Context, org string, pipe string, opts ...Option) error {
	return c.request("pipelines.delete", "", opts, org, pipe).run(ctx)
}

// ClonePipeline copies a pipeline.
//
//	PUT /organizations/{org}/pipelines/{pipe}/_clone
func (c *Client) ClonePipeline(ctx context.Context, org string, pipe string, name string, opts ...Option) (spec.Pipeline, error) {
	return result[spec.Pipeline](ctx, c.request("pipelines.clone", "", opts, org, pipe, name))
}

// RunPipeline starts a run of a pipeline.
//
//	PUT /organizations/{org}/pipelines/{pipe}/_run
func (c *Client) RunPipeline(ctx context.Context, org string, pipe string, opts ...Option) (spec.PipelineContext, error) {
	return result[spec.PipelineContext](ctx, c.request("pipelines.run", "", opts, org, pipe))
}

// ListPipelineContexts returns the last 100 runs of a pipeline, newest first.
//
//	GET /organizations/{org}/pipelines/{pipe}/contexts
func (c *Client) ListPipelineContexts(ctx context.Context, org string, pipe string, opts ...Option) ([]spec.PipelineContext, error) {
	return items[spec.PipelineContext](ctx, c.request("pipelines.contexts.list", "", opts, org, pipe))
}

// GetPipelineContext returns the progress of a run of a pipeline.
//
//	GET /organizations/{org}/pipelines/{pipe}/contexts/{ctx}
func (c *Client) GetPipelineContext(ctx context.Context, org string, pipe string, id string, opts ...Option) (spec.PipelineContext, error) {
	return result[spec.PipelineContext](ctx, c.request("pipelines.contexts.show", "", opts, org, pipe, id))
}

// PausePipelineContext pauses a run of a pipeline, so that it starts no more operations.
//
//	PUT /organizations/{org}/pipelines/{pipe}/contexts/{ctx}/_pause
func (c *Client) PausePipelineContext(ctx context.Context, org string, pipe string, id string, opts ...Option) (spec.PipelineContext, error) {
	return result[spec.PipelineContext](ctx, c.request("pipelines.contexts.pause", "", opts, org, pipe, id))
}

// CancelPipelineContext ends a run of a pipeline after the operations that have already started.
//
//	PUT /organizations/{org}/pipelines/{pipe}/contexts/{ctx}/_cancel
func (c *Client) CancelPipelineContext(ctx context.Context, org string, pipe string, id string, opts ...Option) (spec.PipelineContext, error) {
	return result[spec.PipelineContext](ctx, c.request("pipelines.contexts.cancel", "", opts, org, pipe, id))
}

// ResumePipelineContext resumes a paused run of a pipeline.
//
//	PUT /organizations/{org}/pipelines/{pipe}/contexts/{ctx}/_resume
func (c *Client) ResumePipelineContext(ctx context.Context, org string, pipe string, id string, opts ...Option) (spec.PipelineContext, error) {
	return result[spec.PipelineContext](ctx, c.request("pipelines.contexts.resume", "", opts, org, pipe, id))
}

// RestartPipelineContext continues a run of a pipeline after a failure, by retrying or skipping what failed.
//
//	PUT /organizations/{org}/pipelines/{pipe}/contexts/{ctx}/_restart
func (c *Client) RestartPipelineContext(ctx context.Context, org string, pipe string, id string, body spec.RestartRequest, opts ...Option) (spec.PipelineContext, error) {
	return result[spec.PipelineContext](ctx, c.request("pipelines.contexts.restart", "", opts, org, pipe, id).json(body))
}

// ListStages returns every stage that the caller may see.
//
//	GET /organizations/{org}/pipelines/{pipe}/stages
//
// Options:
//   - [WithSecretOnly]: Show only secret settings.
//   - [WithNoSecret]: Omit secret settings.
//   - [WithObfuscate]: Mask secret values.
func (c *Client) ListStages(ctx context.Context, org string, pipe string, opts ...Option) ([]spec.Stage, error) {
	return items[spec.Stage](ctx, c.request("pipelines.stages.list", "", opts, org, pipe))
}

// CreateStage creates the stage in the body.
//
//	POST /organizations/{org}/pipelines/{pipe}/stages
func (c *Client) CreateStage(ctx context.Context, org string, pipe string, body spec.Stage, opts ...Option) (spec.Stage, error) {
	return result[spec.Stage](ctx, c.request("pipelines.stages.create", "", opts, org, pipe).json(body))
}

// GetStage returns one stage.
//
//	GET /organizations/{org}/pipelines/{pipe}/stages/{stage}
//
// Options:
//   - [WithSecretOnly]: Show only secret settings.
//   - [WithNoSecret]: Omit secret settings.
//   - [WithObfuscate]: Mask secret values.
func (c *Client) GetStage(ctx context.Context, org string, pipe string, stage string, opts ...Option) (spec.Stage, error) {
	return result[spec.Stage](ctx, c.request("pipelines.stages.show", "", opts, org, pipe, stage))
}

// UpdateStage updates one stage. Fields that the body omits stay unchanged.
//
//	PUT /organizations/{org}/pipelines/{pipe}/stages/{stage}
//
// Options:
//   - [WithForce]: Apply all affected resources to their hosts again, even if nothing differs.
func (c *Client) UpdateStage(ctx context.Context, org string, pipe string, stage string, body spec.Stage, opts ...Option) (spec.Stage, error) {
	return result[spec.Stage](ctx, c.request("pipelines.stages.update", "", opts, org, pipe, stage).json(body))
}

// DeleteStage deletes one stage.
//
//	DELETE /organizations/{org}/pipelines/{pipe}/stages/{stage}
func (c *Client) DeleteStage(ctx context.Context, org string, pipe string, stage string, opts ...Option) error {
	return c.request("pipelines.stages.delete", "", opts, org, pipe, stage).run(ctx)
}

// ListSteps returns every step that the caller may see.
//
//	GET /organizations/{org}/pipelines/{pipe}/stages/{stage}/steps
//
// Options:
//   - [WithSecretOnly]: Show only secret settings.
//   - [WithNoSecret]: Omit secret settings.
//   - [WithObfuscate]: Mask secret values.
func (c *Client) ListSteps(ctx context.Context, org string, pipe string, stage string, opts ...Option) ([]spec.Step, error) {
	return items[spec.Step](ctx, c.request("pipelines.stages.steps.list", "", opts, org, pipe, stage))
}

// CreateStep creates the step in the body.
//
//	POST /organizations/{org}/pipelines/{pipe}/stages/{stage}/steps
func (c *Client) CreateStep(ctx context.Context, org string, pipe string, stage string, body spec.Step, opts ...Option) (spec.Step, error) {
	return result[spec.Step](ctx, c.request("pipelines.stages.steps.create", "", opts, org, pipe, stage).json(body))
}

// GetStep returns one step.
//
//	GET /organizations/{org}/pipelines/{pipe}/stages/{stage}/steps/{step}
//
// Options:
//   - [WithSecretOnly]: Show only secret settings.
//   - [WithNoSecret]: Omit secret settings.
//   - [WithObfuscate]: Mask secret values.
func (c *Client) GetStep(ctx context.Context, org string, pipe string, stage string, step string, opts ...Option) (spec.Step, error) {
	return result[spec.Step](ctx, c.request("pipelines.stages.steps.show", "", opts, org, pipe, stage, step))
}

// UpdateStep updates one step. Fields that the body omits stay unchanged.
//
//	PUT /organizations/{org}/pipelines/{pipe}/stages/{stage}/steps/{step}
//
// Options:
//   - [WithForce]: Apply all affected resources to their hosts again, even if nothing differs.
func (c *Client) UpdateStep(ctx context.Context, org string, pipe string, stage string, step string, body spec.Step, opts ...Option) (spec.Step, error) {
	return result[spec.Step](ctx, c.request("pipelines.stages.steps.update", "", opts, org, pipe, stage, step).json(body))
}

// DeleteStep deletes one step.
//
//	DELETE /organizations/{org}/pipelines/{pipe}/stages/{stage}/steps/{step}
func (c *Client) DeleteStep(ctx context.Context, org string, pipe string, stage string, step string, opts ...Option) error {
	return c.request("pipelines.stages.steps.delete", "", opts, org, pipe, stage, step).run(ctx)
}

// ListWebhooks returns every webhook that the caller may see.
//
//	GET /organizations/{org}/webhooks
//
// Options:
//   - [WithSecretOnly]: Show only secret settings.
//   - [WithNoSecret]: Omit secret settings.
//   - [WithObfuscate]: Mask secret values.
func (c *Client) ListWebhooks(ctx context.Context, org string, opts ...Option) ([]model.Webhook, error) {
	return items[model.Webhook](ctx, c.request("webhooks.list", "", opts, org))
}

// CreateWebhook creates the webhook in the body.
//
//	POST /organizations/{org}/webhooks
func (c *Client) CreateWebhook(ctx context.Context, org string, body model.Webhook, opts ...Option) (model.Webhook, error) {
	return result[model.Webhook](ctx, c.request("webhooks.create", "", opts, org).json(body))
}

// GetWebhook returns one webhook.
//
//	GET /organizations/{org}/webhooks/{hook}
//
// Options:
//   - [WithSecretOnly]: Show only secret settings.
//   - [WithNoSecret]: Omit secret settings.
//   - [WithObfuscate]: Mask secret values.
func (c *Client) GetWebhook(ctx context.Context, org string, hook string, opts ...Option) (model.Webhook, error) {
	return result[model.Webhook](ctx, c.request("webhooks.show", "", opts, org, hook))
}

// UpdateWebhook updates one webhook. Fields that the body omits stay unchanged.
//
//	PUT /organizations/{org}/webhooks/{hook}
//
// Options:
//   - [WithForce]: Apply all affected resources to their hosts again, even if nothing differs.
//   - [WithObfuscate]: Mask secret values.
func (c *Client) UpdateWebhook(ctx context.Context, org string, hook string, body model.Webhook, opts ...Option) (model.Webhook, error) {
	return result[model.Webhook](ctx, c.request("webhooks.update", "", opts, org, hook).json(body))
}

// DeleteWebhook deletes one webhook.
//
//	DELETE /organizations/{org}/webhooks/{hook}
func (c *Client) DeleteWebhook(ctx context.Context, org string, hook string, opts ...Option) error {
	return c.request("webhooks.delete", "", opts, org, hook).run(ctx)
}

// RunWebhook calls a webhook now, and returns the result.
//
//	PUT /organizations/{org}/webhooks/{hook}/_run
func (c *Client) RunWebhook(ctx context.Context, org string, hook string, opts ...Option) (model.WebhookResult, error) {
	return result[model.WebhookResult](ctx, c.request("webhooks.run", "", opts, org, hook))
}

// ListNotificationChannels returns every notification channel that the caller may see.
//
//	GET /organizations/{org}/notifications
//
// Options:
//   - [WithSecretOnly]: Show only secret settings.
//   - [WithNoSecret]: Omit secret settings.
//   - [WithObfuscate]: Mask secret values.
func (c *Client) ListNotificationChannels(ctx context.Context, org string, opts ...Option) ([]model.NotificationChannel, error) {
	return items[model.NotificationChannel](ctx, c.request("notifications.list", "", opts, org))
}

// CreateNotificationChannel creates the notification channel in the body.
//
//	POST /organizations/{org}/notifications
func (c *Client) CreateNotificationChannel(ctx context.Context, org string, body model.NotificationChannel, opts ...Option) (model.NotificationChannel, error) {
	return result[model.NotificationChannel](ctx, c.request("notifications.create", "", opts, org).json(body))
}

// GetNotificationChannel returns one notification channel.
//
//	GET /organizations/{org}/notifications/{chan}
//
// Options:
//   - [WithSecretOnly]: Show only secret settings.
//   - [WithNoSecret]: Omit secret settings.
//   - [WithObfuscate]: Mask secret values.
func (c *Client) GetNotificationChannel(ctx context.Context, org string, channel string, opts ...Option) (model.NotificationChannel, error) {
	return result[model.NotificationChannel](ctx, c.request("notifications.show", "", opts, org, channel))
}

// UpdateNotificationChannel updates one notification channel. Fields that the body omits stay unchanged.
//
//	PUT /organizations/{org}/notifications/{chan}
//
// Options:
//   - [WithForce]: Apply all affected resources to their hosts again, even if nothing differs.
//   - [WithObfuscate]: Mask secret values.
func (c *Client) UpdateNotificationChannel(ctx context.Context, org string, channel string, body model.NotificationChannel, opts ...Option) (model.NotificationChannel, error) {
	return result[model.NotificationChannel](ctx, c.request("notifications.update", "", opts, org, channel).json(body))
}

// DeleteNotificationChannel deletes one notification channel.
//
//	DELETE /organizations/{org}/notifications/{chan}
func (c *Client) DeleteNotificationChannel(ctx context.Context, org string, channel string, opts ...Option) error {
	return c.request("notifications.delete", "", opts, org, channel).run(ctx)
}

// TestNotificationChannel sends a test notification to a channel.
//
//	PUT /organizations/{org}/notifications/{chan}/_run
func (c *Client) TestNotificationChannel(ctx context.Context, org string, channel string, opts ...Option) error {
	return c.request("notifications.run", "", opts, org, channel).run(ctx)
}

// ListLibrary returns the applications of the library.
//
//	GET /store/applications
//
// Options:
//   - [WithFilter]: Which applications to list. There are no private ones.
func (c *Client) ListLibrary(ctx context.Context, opts ...Option) ([]spec.Published, error) {
	return items[spec.Published](ctx, c.request("store.list", "application", opts))
}

// GetLibraryApplication returns an application of the library.
//
//	GET /store/applications/{uuid}
func (c *Client) GetLibraryApplication(ctx context.Context, uuid string, opts ...Option) (spec.Published, error) {
	return result[spec.Published](ctx, c.request("store.show", "application", opts, uuid))
}

// ListLibraryCopies returns the applications that were copied from the library.
//
//	GET /organizations/{org}/purchased/applications
func (c *Client) ListLibraryCopies(ctx context.Context, org string, opts ...Option) ([]spec.Purchased, error) {
	return items[spec.Purchased](ctx, c.request("purchased.list", "application", opts, org))
}

// CreateLibraryCopy copies an application of the library into an organization.
//
//	POST /organizations/{org}/purchased/applications
func (c *Client) CreateLibraryCopy(ctx context.Context, org string, body spec.Purchased, opts ...Option) (spec.Purchased, error) {
	return result[spec.Purchased](ctx, c.request("purchased.create", "application", opts, org).json(body))
}

// GetLibraryCopy returns whether a copy was edited, and whether the library has another version.
//
//	GET /organizations/{org}/purchased/applications/{uuid}
func (c *Client) GetLibraryCopy(ctx context.Context, org string, uuid string, opts ...Option) (spec.Purchased, error) {
	return result[spec.Purchased](ctx, c.request("purchased.show", "application", opts, org, uuid))
}

// UpdateLibraryCopy replaces a copy with the library's version, and changes its hosts. It refuses to overwrite edits.
//
//	PUT /organizations/{org}/purchased/applications/{uuid}
func (c *Client) UpdateLibraryCopy(ctx context.Context, org string, uuid string, body spec.Pull, opts ...Option) (spec.Purchased, error) {
	return result[spec.Purchased](ctx, c.request("purchased.update", "application", opts, org, uuid).json(body))
}

// ListUsers returns all users in the cluster.
//
//	GET /users
func (c *Client) ListUsers(ctx context.Context, opts ...Option) ([]model.User, error) {
	return items[model.User](ctx, c.request("users.list", "", opts))
}

// CreateUser creates a user with a password.
//
//	POST /users
func (c *Client) CreateUser(ctx context.Context, body spec.UserAccount, opts ...Option) (model.User, error) {
	return result[model.User](ctx, c.request("users.create", "", opts).json(body))
}

// GetUser returns a user.
//
//	GET /users/{name}
func (c *Client) GetUser(ctx context.Context, name string, opts ...Option) (model.User, error) {
	return result[model.User](ctx, c.request("users.show", "", opts, name))
}

// UpdateUser updates a user. Fields that the body omits stay unchanged.
//
//	PUT /users/{name}
func (c *Client) UpdateUser(ctx context.Context, name string, body model.User, opts ...Option) (model.User, error) {
	return result[model.User](ctx, c.request("users.update", "", opts, name).json(body))
}

// SetPassword replaces the password of a user.
//
//	PUT /users/{name}/password
func (c *Client) SetPassword(ctx context.Context, name string, body spec.Password, opts ...Option) error {
	return c.request("users.password", "", opts, name).json(body).run(ctx)
}

// DeleteUser deletes a user.
//
//	DELETE /users/{name}
func (c *Client) DeleteUser(ctx context.Context, name string, opts ...Option) error {
	return c.request("users.delete", "", opts, name).run(ctx)
}

// DeleteUserTOTP turns off the one-time codes of a user.
//
//	DELETE /users/{name}/totp
func (c *Client) DeleteUserTOTP(ctx context.Context, name string, opts ...Option) error {
	return c.request("users.totp.delete", "", opts, name).run(ctx)
}

// ListUserSessions returns the sessions of a user.
//
//	GET /users/{name}/sessions
func (c *Client) ListUserSessions(ctx context.Context, name string, opts ...Option) ([]model.Session, error) {
	return items[model.Session](ctx, c.request("users.sessions.list", "", opts, name))
}

// DeleteUserSessions ends all sessions of a user.
//
//	DELETE /users/{name}/sessions
func (c *Client) DeleteUserSessions(ctx context.Context, name string, opts ...Option) error {
	return c.request("users.sessions.delete", "", opts, name).run(ctx)
}

// ListEnrollTokens returns the enrollment tokens of an environment, without their secrets.
//
//	GET /organizations/{org}/environments/{env}/enrolltokens
func (c *Client) ListEnrollTokens(ctx context.Context, org string, env string, opts ...Option) ([]spec.EnrollToken, error) {
	return items[spec.EnrollToken](ctx, c.request("enrolltokens.list", "", opts, org, env))
}

// CreateEnrollToken creates an enrollment token. Its secret is only returned once.
//
//	POST /organizations/{org}/environments/{env}/enrolltokens
func (c *Client) CreateEnrollToken(ctx context.Context, org string, env string, body spec.EnrollTokenRequest, opts ...Option) (spec.EnrollToken, error) {
	return result[spec.EnrollToken](ctx, c.request("enrolltokens.create", "", opts, org, env).json(body))
}

// DeleteEnrollToken revokes an enrollment token.
//
//	DELETE /organizations/{org}/environments/{env}/enrolltokens/{id}
func (c *Client) DeleteEnrollToken(ctx context.Context, org string, env string, id string, opts ...Option) error {
	return c.request("enrolltokens.delete", "", opts, org, env, id).run(ctx)
}

// GetDiscovery returns whether machines may ask to join an environment without a token, and the install command.
//
//	GET /organizations/{org}/environments/{env}/discovery
func (c *Client) GetDiscovery(ctx context.Context, org string, env string, opts ...Option) (spec.Discovery, error) {
	return result[spec.Discovery](ctx, c.request("discovery.show", "", opts, org, env))
}

// UpdateDiscovery turns discovery on or off, and sets the networks whose machines are accepted automatically.
//
//	PUT /organizations/{org}/environments/{env}/discovery
func (c *Client) UpdateDiscovery(ctx context.Context, org string, env string, body spec.DiscoveryRequest, opts ...Option) (spec.Discovery, error) {
	return result[spec.Discovery](ctx, c.request("discovery.update", "", opts, org, env).json(body))
}

// ListPendingMachines returns the machines that wait to be accepted, in the environments in which the caller may accept them.
//
//	GET /organizations/{org}/discovered
//
// Options:
//   - [WithQ]: Selector with the keys name, code, env, address and os.
func (c *Client) ListPendingMachines(ctx context.Context, org string, opts ...Option) ([]spec.PendingMachine, error) {
	return items[spec.PendingMachine](ctx, c.request("discovery.machines.list", "", opts, org))
}

// AcceptMachines accepts pending machines as hosts. Their agents connect on their next attempt.
//
//	POST /organizations/{org}/environments/{env}/discovery/_accept
func (c *Client) AcceptMachines(ctx context.Context, org string, env string, body spec.AcceptRequest, opts ...Option) (spec.Decisions, error) {
	return result[spec.Decisions](ctx, c.request("discovery.accept", "", opts, org, env).json(body))
}

// RejectMachines rejects pending machines, or undoes a rejection.
//
//	POST /organizations/{org}/environments/{env}/discovery/_reject
func (c *Client) RejectMachines(ctx context.Context, org string, env string, body spec.RejectRequest, opts ...Option) (spec.Decisions, error) {
	return result[spec.Decisions](ctx, c.request("discovery.reject", "", opts, org, env).json(body))
}

// UpgradeAgent queues a change that upgrades the agent of a host.
// If there is nothing to do, the change is done and has no tasks.
//
//	PUT /organizations/{org}/environments/{env}/hosts/{host}/machine/_upgrade_agent
//
// Options:
//   - [WithTrial]: Time that the new agent has to reach the bus; 2m by default.
func (c *Client) UpgradeAgent(ctx context.Context, org string, env string, host string, opts ...Option) (model.ChangeView, error) {
	return result[model.ChangeView](ctx, c.request("host.machine.upgrade_agent", "", opts, org, env, host))
}

// ReenrollMachine revokes the keys of a machine's agent, and returns a token with which it enrolls again. The secret is only returned once.
//
//	PUT /organizations/{org}/environments/{env}/hosts/{host}/machine/_reenroll
func (c *Client) ReenrollMachine(ctx context.Context, org string, env string, host string, opts ...Option) (spec.EnrollToken, error) {
	return result[spec.EnrollToken](ctx, c.request("host.machine.reenroll", "", opts, org, env, host))
}

// SeparateMachine revokes keys that two machines share, and returns a token for the one that keeps the host. The secret is only returned once.
//
//	PUT /organizations/{org}/environments/{env}/hosts/{host}/machine/_separate
func (c *Client) SeparateMachine(ctx context.Context, org string, env string, host string, opts ...Option) (spec.EnrollToken, error) {
	return result[spec.EnrollToken](ctx, c.request("host.machine.separate", "", opts, org, env, host))
}

// GetSyncStatus returns whether a host matches its desired state, and lists the resources that differ.
//
//	GET /organizations/{org}/environments/{env}/hosts/{host}/sync
func (c *Client) GetSyncStatus(ctx context.Context, org string, env string, host string, opts ...Option) (model.SyncStatus, error) {
	return result[model.SyncStatus](ctx, c.request("host.sync.show", "", opts, org, env, host))
}

// DiffMachineFile compares a file on a host with its desired content.
//
//	GET /organizations/{org}/environments/{env}/hosts/{host}/applications/{app}/files/{file}/diff
//
// Options:
//   - [WithReveal]: Don't mask secrets. Requires permission to see all secrets of the host.
func (c *Client) DiffMachineFile(ctx context.Context, org string, env string, host string, app string, file string, opts ...Option) (spec.FileDiff, error) {
	return result[spec.FileDiff](ctx, c.request("host.applications.files.diff.show", "", opts, org, env, host, app, file))
}

// GetMachineToken returns the enrollment token of a machine that is being provisioned, until it is used.
//
//	POST /organizations/{org}/environments/{env}/hosts/{host}/machine/token
func (c *Client) GetMachineToken(ctx context.Context, org string, env string, host string, opts ...Option) (spec.EnrollToken, error) {
	return result[spec.EnrollToken](ctx, c.request("host.machine.token", "", opts, org, env, host))
}

// RebootMachine reboots a machine through its platform. The operation finishes when its agent reconnects.
//
//	PUT /organizations/{org}/environments/{env}/hosts/{host}/machine/_reboot
func (c *Client) RebootMachine(ctx context.Context, org string, env string, host string, opts ...Option) error {
	return c.request("host.machine.reboot", "", opts, org, env, host).run(ctx)
}

// AdoptMachine attaches an orphaned machine on a host's platform to that host.
//
//	PUT /organizations/{org}/environments/{env}/hosts/{host}/machine/_adopt
func (c *Client) AdoptMachine(ctx context.Context, org string, env string, host string, machine string, opts ...Option) (model.Machine, error) {
	return result[model.Machine](ctx, c.request("host.machine.adopt", "", opts, org, env, host, machine))
}

// ListMachineTimeline returns the steps and events of a machine, oldest first.
//
//	GET /organizations/{org}/environments/{env}/hosts/{host}/machine/timeline
func (c *Client) ListMachineTimeline(ctx context.Context, org string, env string, host string, opts ...Option) ([]model.MachineEntry, error) {
	return items[model.MachineEntry](ctx, c.request("host.machine.timeline.show", "", opts, org, env, host))
}

// ListPlatformObjects returns the machines and disks on a platform, and their owners.
//
//	GET /organizations/{org}/platforms/{plat}/machines
func (c *Client) ListPlatformObjects(ctx context.Context, org string, plat string, opts ...Option) ([]model.PlatformObject, error) {
	return items[model.PlatformObject](ctx, c.request("platforms.machines.list", "", opts, org, plat))
}

// GetDHCPConfig returns the DHCP configuration that makes a PXE platform's machines boot from the cluster.
//
//	GET /organizations/{org}/platforms/{plat}/dhcp
func (c *Client) GetDHCPConfig(ctx context.Context, org string, plat string, opts ...Option) (model.DHCPConfig, error) {
	return result[model.DHCPConfig](ctx, c.request("platforms.dhcp.show", "", opts, org, plat))
}

// DeleteOrphan deletes an object of a platform if it is an orphan.
//
//	DELETE /organizations/{org}/platforms/{plat}/machines/{id}
func (c *Client) DeleteOrphan(ctx context.Context, org string, plat string, id string, opts ...Option) error {
	return c.request("platforms.machines.delete", "", opts, org, plat, id).run(ctx)
}

// ListMachineWork returns the pending operations on machines.
//
//	GET /organizations/{org}/machines
func (c *Client) ListMachineWork(ctx context.Context, org string, opts ...Option) ([]model.MachineOperation, error) {
	return items[model.MachineOperation](ctx, c.request("machines.list", "", opts, org))
}

// RetryMachineWork retries a failed operation on a machine.
//
//	PUT /organizations/{org}/machines/{id}/_retry
func (c *Client) RetryMachineWork(ctx context.Context, org string, id string, opts ...Option) (model.MachineOperation, error) {
	return result[model.MachineOperation](ctx, c.request("machines.retry", "", opts, org, id))
}

// DeleteMachineWork abandons the operation on a machine, without changing the machine.
//
//	DELETE /organizations/{org}/machines/{id}
func (c *Client) DeleteMachineWork(ctx context.Context, org string, id string, opts ...Option) error {
	return c.request("machines.delete", "", opts, org, id).run(ctx)
}

// ReadConsole returns output of a machine's serial console.
//
//	GET /organizations/{org}/environments/{env}/hosts/{host}/machine/console
//
// Options:
//   - [WithAfter]: Cursor of the previous response.
//   - [WithWait]: If there is no output, wait up to this long for some.
func (c *Client) ReadConsole(ctx context.Context, org string, env string, host string, opts ...Option) (spec.ConsoleOutput, error) {
	return result[spec.ConsoleOutput](ctx, c.request("host.machine.console.show", "", opts, org, env, host))
}

// GetScreenshot returns a screenshot of a machine.
//
//	GET /organizations/{org}/environments/{env}/hosts/{host}/machine/screen
func (c *Client) GetScreenshot(ctx context.Context, org string, env string, host string, opts ...Option) ([]byte, error) {
	return result[[]byte](ctx, c.request("host.machine.screen.show", "", opts, org, env, host))
}

// DownloadTree returns the files of a tree as a tar.gz archive.
//
//	GET /organizations/{org}/applications/{app}/trees/{tree}/content
func (c *Client) DownloadTree(ctx context.Context, org string, app string, tree string, opts ...Option) ([]byte, error) {
	return result[[]byte](ctx, c.request("trees.content.show", "", opts, org, app, tree))
}

// UploadTree replaces the files of a tree with the contents of a tar, tar.gz or zip archive.
//
//	POST /organizations/{org}/applications/{app}/trees/{tree}/content
func (c *Client) UploadTree(ctx context.Context, org string, app string, tree string, content []byte, opts ...Option) error {
	return c.request("trees.content.set", "", opts, org, app, tree).form(content).run(ctx)
}

// PreviewTemplate renders a template, or expands an application, for a host, and changes nothing. Secrets are masked unless the caller may see them.
//
//	POST /organizations/{org}/environments/{env}/hosts/{host}/_preview
//
// Options:
//   - [WithObfuscate]: Mask secret values.
func (c *Client) PreviewTemplate(ctx context.Context, org string, env string, host string, body spec.Preview, opts ...Option) ([]byte, error) {
	return result[[]byte](ctx, c.request("host.preview", "", opts, org, env, host).json(body))
}

// ConvertApplication expands an application's YAML into its document, or prints a document as YAML with short forms. It reads and changes nothing.
//
//	POST /organizations/{org}/_yaml
func (c *Client) ConvertApplication(ctx context.Context, org string, body spec.ApplicationYAML, opts ...Option) (spec.ApplicationYAML, error) {
	return result[spec.ApplicationYAML](ctx, c.request("applications.convert", "", opts, org).json(body))
}

// ExplainOrganizationSettings returns an explanation for each key that applies to the organization.
//
//	GET /organizations/{org}/explanations
//
// Options:
//   - [WithObfuscate]: Mask secret values.
func (c *Client) ExplainOrganizationSettings(ctx context.Context, org string, opts ...Option) ([]model.Explanation, error) {
	return items[model.Explanation](ctx, c.request("settings.explain.list", "organization", opts, org))
}

// ExplainDistributionSettings returns an explanation for each key that applies to the distribution.
//
//	GET /organizations/{org}/distributions/{dist}/explanations
//
// Options:
//   - [WithObfuscate]: Mask secret values.
func (c *Client) ExplainDistributionSettings(ctx context.Context, org string, dist string, opts ...Option) ([]model.Explanation, error) {
	return items[model.Explanation](ctx, c.request("settings.explain.list", "distribution", opts, org, dist))
}

// ExplainPlatformSettings returns an explanation for each key that applies to the platform.
//
//	GET /organizations/{org}/platforms/{plat}/explanations
//
// Options:
//   - [WithObfuscate]: Mask secret values.
func (c *Client) ExplainPlatformSettings(ctx context.Context, org string, plat string, opts ...Option) ([]model.Explanation, error) {
	return items[model.Explanation](ctx, c.request("settings.explain.list", "platform", opts, org, plat))
}

// ExplainEnvironmentSettings returns an explanation for each key that applies to the environment.
//
//	GET /organizations/{org}/environments/{env}/explanations
//
// Options:
//   - [WithObfuscate]: Mask secret values.
func (c *Client) ExplainEnvironmentSettings(ctx context.Context, org string, env string, opts ...Option) ([]model.Explanation, error) {
	return items[model.Explanation](ctx, c.request("settings.explain.list", "environment", opts, org, env))
}

// ExplainHostSettings returns an explanation for each key that applies to the host.
//
//	GET /organizations/{org}/environments/{env}/hosts/{host}/explanations
//
// Options:
//   - [WithObfuscate]: Mask secret values.
func (c *Client) ExplainHostSettings(ctx context.Context, org string, env string, host string, opts ...Option) ([]model.Explanation, error) {
	return items[model.Explanation](ctx, c.request("settings.explain.list", "host", opts, org, env, host))
}

// ExplainApplicationContextSettings returns an explanation for each key that applies to the application on host.
//
//	GET /organizations/{org}/environments/{env}/hosts/{host}/applications/{app}/explanations
//
// Options:
//   - [WithObfuscate]: Mask secret values.
func (c *Client) ExplainApplicationContextSettings(ctx context.Context, org string, env string, host string, app string, opts ...Option) ([]model.Explanation, error) {
	return items[model.Explanation](ctx, c.request("settings.explain.list", "context", opts, org, env, host, app))
}

// ExplainPlatformContextSettings returns an explanation for each key that applies to the platform of host.
//
//	GET /organizations/{org}/environments/{env}/hosts/{host}/platform/explanations
//
// Options:
//   - [WithObfuscate]: Mask secret values.
func (c *Client) ExplainPlatformContextSettings(ctx context.Context, org string, env string, host string, opts ...Option) ([]model.Explanation, error) {
	return items[model.Explanation](ctx, c.request("settings.explain.list", "platformcontext", opts, org, env, host))
}

// ExplainDistributionContextSettings returns an explanation for each key that applies to the distribution of host.
//
//	GET /organizations/{org}/environments/{env}/hosts/{host}/distribution/explanations
//
// Options:
//   - [WithObfuscate]: Mask secret values.
func (c *Client) ExplainDistributionContextSettings(ctx context.Context, org string, env string, host string, opts ...Option) ([]model.Explanation, error) {
	return items[model.Explanation](ctx, c.request("settings.explain.list", "distributioncontext", opts, org, env, host))
}

// ExplainRoleSettings returns an explanation for each key that applies to the role.
//
//	GET /organizations/{org}/roles/{role}/explanations
//
// Options:
//   - [WithObfuscate]: Mask secret values.
func (c *Client) ExplainRoleSettings(ctx context.Context, org string, role string, opts ...Option) ([]model.Explanation, error) {
	return items[model.Explanation](ctx, c.request("settings.explain.list", "role", opts, org, role))
}

// ExplainOrganizationSetting returns why a setting has its value for the organization.
//
//	GET /organizations/{org}/settings/{key}/explain
//
// Options:
//   - [WithObfuscate]: Mask secret values.
//   - [WithCheckUse]: Also report whether the key is unused.
func (c *Client) ExplainOrganizationSetting(ctx context.Context, org string, key string, opts ...Option) (model.Explanation, error) {
	return result[model.Explanation](ctx, c.request("settings.explain.show", "organization", opts, org, key))
}

// ExplainDistributionSetting returns why a setting has its value for the distribution.
//
//	GET /organizations/{org}/distributions/{dist}/settings/{key}/explain
//
// Options:
//   - [WithObfuscate]: Mask secret values.
//   - [WithCheckUse]: Also report whether the key is unused.
func (c *Client) ExplainDistributionSetting(ctx context.Context, org string, dist string, key string, opts ...Option) (model.Explanation, error) {
	return result[model.Explanation](ctx, c.request("settings.explain.show", "distribution", opts, org, dist, key))
}

// ExplainPlatformSetting returns why a setting has its value for the platform.
//
//	GET /organizations/{org}/platforms/{plat}/settings/{key}/explain
//
// Options:
//   - [WithObfuscate]: Mask secret values.
//   - [WithCheckUse]: Also report whether the key is unused.
func (c *Client) ExplainPlatformSetting(ctx context.Context, org string, plat string, key string, opts ...Option) (model.Explanation, error) {
	return result[model.Explanation](ctx, c.request("settings.explain.show", "platform", opts, org, plat, key))
}

// ExplainEnvironmentSetting returns why a setting has its value for the environment.
//
//	GET /organizations/{org}/environments/{env}/settings/{key}/explain
//
// Options:
//   - [WithObfuscate]: Mask secret values.
//   - [WithCheckUse]: Also report whether the key is unused.
func (c *Client) ExplainEnvironmentSetting(ctx context.Context, org string, env string, key string, opts ...Option) (model.Explanation, error) {
	return result[model.Explanation](ctx, c.request("settings.explain.show", "environment", opts, org, env, key))
}

// ExplainHostSetting returns why a setting has its value for the host.
//
//	GET /organizations/{org}/environments/{env}/hosts/{host}/settings/{key}/explain
//
// Options:
//   - [WithObfuscate]: Mask secret values.
//   - [WithCheckUse]: Also report whether the key is unused.
func (c *Client) ExplainHostSetting(ctx context.Context, org string, env string, host string, key string, opts ...Option) (model.Explanation, error) {
	return result[model.Explanation](ctx, c.request("settings.explain.show", "host", opts, org, env, host, key))
}

// ExplainApplicationContextSetting returns why a setting has its value for the application on host.
//
//	GET /organizations/{org}/environments/{env}/hosts/{host}/applications/{app}/settings/{key}/explain
//
// Options:
//   - [WithObfuscate]: Mask secret values.
//   - [WithCheckUse]: Also report whether the key is unused.
func (c *Client) ExplainApplicationContextSetting(ctx context.Context, org string, env string, host string, app string, key string, opts ...Option) (model.Explanation, error) {
	return result[model.Explanation](ctx, c.request("settings.explain.show", "context", opts, org, env, host, app, key))
}

// ExplainPlatformContextSetting returns why a setting has its value for the platform of host.
//
//	GET /organizations/{org}/environments/{env}/hosts/{host}/platform/settings/{key}/explain
//
// Options:
//   - [WithObfuscate]: Mask secret values.
//   - [WithCheckUse]: Also report whether the key is unused.
func (c *Client) ExplainPlatformContextSetting(ctx context.Context, org string, env string, host string, key string, opts ...Option) (model.Explanation, error) {
	return result[model.Explanation](ctx, c.request("settings.explain.show", "platformcontext", opts, org, env, host, key))
}

// ExplainDistributionContextSetting returns why a setting has its value for the distribution of host.
//
//	GET /organizations/{org}/environments/{env}/hosts/{host}/distribution/settings/{key}/explain
//
// Options:
//   - [WithObfuscate]: Mask secret values.
//   - [WithCheckUse]: Also report whether the key is unused.
func (c *Client) ExplainDistributionContextSetting(ctx context.Context, org string, env string, host string, key string, opts ...Option) (model.Explanation, error) {
	return result[model.Explanation](ctx, c.request("settings.explain.show", "distributioncontext", opts, org, env, host, key))
}

// ExplainRoleSetting returns why a setting has its value for the role.
//
//	GET /organizations/{org}/roles/{role}/settings/{key}/explain
//
// Options:
//   - [WithObfuscate]: Mask secret values.
//   - [WithCheckUse]: Also report whether the key is unused.
func (c *Client) ExplainRoleSetting(ctx context.Context, org string, role string, key string, opts ...Option) (model.Explanation, error) {
	return result[model.Explanation](ctx, c.request("settings.explain.show", "role", opts, org, role, key))
}

// ListPendingRollouts returns the rollouts whose changes are still being planned.
//
//	GET /organizations/{org}/rollouts/pending
func (c *Client) ListPendingRollouts(ctx context.Context, org string, opts ...Option) ([]model.PendingRollout, error) {
	return items[model.PendingRollout](ctx, c.request("rollouts.pending.list", "", opts, org))
}

// GetRollout returns the progress of a rollout, which is the set of host changes that one request caused.
//
//	GET /organizations/{org}/rollouts/{rollout}
func (c *Client) GetRollout(ctx context.Context, org string, rollout string, opts ...Option) (model.RolloutProgress, error) {
	return result[model.RolloutProgress](ctx, c.request("rollouts.show", "", opts, org, rollout))
}

// CancelChange cancels an open change, or the automatic retry of a failed one.
// If there is nothing to do, the change is done and has no tasks.
//
//	PUT /organizations/{org}/environments/{env}/hosts/{host}/changes/{num}/_cancel
func (c *Client) CancelChange(ctx context.Context, org string, env string, host string, num int, opts ...Option) (model.ChangeView, error) {
	return result[model.ChangeView](ctx, c.request("host.changes.cancel", "", opts, org, env, host, num))
}

// RetryChange queues the work that a failed change has left undone.
// If there is nothing to do, the change is done and has no tasks.
//
//	PUT /organizations/{org}/environments/{env}/hosts/{host}/changes/{num}/_retry
//
// Options:
//   - [WithSkipInterrupted]: Skip the tasks that were interrupted.
func (c *Client) RetryChange(ctx context.Context, org string, env string, host string, num int, opts ...Option) (model.ChangeView, error) {
	return result[model.ChangeView](ctx, c.request("host.changes.retry", "", opts, org, env, host, num))
}

// ListSiteEvents returns the events of all organizations, oldest first. It streams them to a client that accepts text/event-stream.
//
//	GET /events
//
// Options:
//   - [WithAfter]: Cursor of an event or of a response, or "now". Without it, a list starts with the oldest event. A cursor that is too old fails with status 410.
//   - [WithWait]: If there is no event, wait up to this long for one.
//   - [WithLimit]: Return at most this many events.
func (c *Client) ListSiteEvents(ctx context.Context, opts ...Option) (spec.EventList, error) {
	return result[spec.EventList](ctx, c.request("events.list", "", opts))
}

// ListEvents returns the events of an organization, oldest first. It streams them to a client that accepts text/event-stream.
//
//	GET /organizations/{org}/events
//
// Options:
//   - [WithAfter]: Cursor of an event or of a response, or "now". Without it, a list starts with the oldest event. A cursor that is too old fails with status 410.
//   - [WithWait]: If there is no event, wait up to this long for one.
//   - [WithLimit]: Return at most this many events.
func (c *Client) ListEvents(ctx context.Context, org string, opts ...Option) (spec.EventList, error) {
	return result[spec.EventList](ctx, c.request("organizations.events.list", "", opts, org))
}

// ListWebhookDeliveries returns the deliveries of a webhook, and whether it works.
//
//	GET /organizations/{org}/webhooks/{hook}/deliveries
//
// Options:
//   - [WithText]: Only entries that contain this string, in any case.
//   - [WithOrder]: Which entries come first; oldest by default.
//   - [WithSince]: Start of the period: a time such as 2026-01-31T12:00:00Z, a day, or an age such as 24h.
//   - [WithUntil]: End of the period, in the same form as since.
//   - [WithLimit]: Return at most this many items.
//   - [WithCursor]: Continue after the response that has this cursor.
func (c *Client) ListWebhookDeliveries(ctx context.Context, org string, hook string, opts ...Option) (spec.DeliveryList, error) {
	return result[spec.DeliveryList](ctx, c.request("webhooks.deliveries.list", "", opts, org, hook))
}

// ListNotificationDeliveries returns the deliveries of a notification channel, and whether it works.
//
//	GET /organizations/{org}/notifications/{chan}/deliveries
//
// Options:
//   - [WithText]: Only entries that contain this string, in any case.
//   - [WithOrder]: Which entries come first; oldest by default.
//   - [WithSince]: Start of the period: a time such as 2026-01-31T12:00:00Z, a day, or an age such as 24h.
//   - [WithUntil]: End of the period, in the same form as since.
//   - [WithLimit]: Return at most this many items.
//   - [WithCursor]: Continue after the response that has this cursor.
func (c *Client) ListNotificationDeliveries(ctx context.Context, org string, channel string, opts ...Option) (spec.DeliveryList, error) {
	return result[spec.DeliveryList](ctx, c.request("notifications.deliveries.list", "", opts, org, channel))
}

// ListSiteAudit returns the cluster's audit log.
//
//	GET /audit
//
// Options:
//   - [WithOrder]: Which entries come first; oldest by default.
//   - [WithLimit]: Return at most this many records.
//   - [WithActor]: Only records of this user or key.
//   - [WithKind]: Only records of this kind of actor.
//   - [WithAction]: Only records of this operation, such as settings.update.
//   - [WithObject]: Only records about the object with this path.
//   - [WithRefused]: With true, only refused requests and failed logins. With false, only the other records.
//   - [WithRead]: With true, only reads of secrets; with false, only changes.
//   - [WithText]: Only entries that contain this string, in any case.
//   - [WithCursor]: Continue after the record or response that has this cursor.
//   - [WithSince]: Start of the period: a time such as 2026-01-31T12:00:00Z, a day, or an age such as 24h.
//   - [WithUntil]: End of the period, in the same form as since.
func (c *Client) ListSiteAudit(ctx context.Context, opts ...Option) (spec.AuditList, error) {
	return result[spec.AuditList](ctx, c.request("site.audit.list", "", opts))
}

// ExportSiteAudit returns the cluster's audit log, one AuditLog per line.
//
//	GET /audit/_export
//
// Options:
//   - [WithActor]: Only records of this user or key.
//   - [WithKind]: Only records of this kind of actor.
//   - [WithAction]: Only records of this operation, such as settings.update.
//   - [WithObject]: Only records about the object with this path.
//   - [WithRefused]: With true, only refused requests and failed logins. With false, only the other records.
//   - [WithRead]: With true, only reads of secrets; with false, only changes.
//   - [WithText]: Only entries that contain this string, in any case.
//   - [WithCursor]: Continue after the record or response that has this cursor.
//   - [WithSince]: Start of the period: a time such as 2026-01-31T12:00:00Z, a day, or an age such as 24h.
//   - [WithUntil]: End of the period, in the same form as since.
func (c *Client) ExportSiteAudit(ctx context.Context, w io.Writer, opts ...Option) error {
	return c.request("site.audit.export", "", opts).copyTo(ctx, w)
}

// ExportOrganizationAudit returns the audit log of an organization, one AuditLog per line.
//
//	GET /organizations/{org}/audit/_export
//
// Options:
//   - [WithActor]: Only records of this user or key.
//   - [WithKind]: Only records of this kind of actor.
//   - [WithAction]: Only records of this operation, such as settings.update.
//   - [WithObject]: Only records about the object with this path.
//   - [WithRefused]: With true, only refused requests and failed logins. With false, only the other records.
//   - [WithRead]: With true, only reads of secrets; with false, only changes.
//   - [WithText]: Only entries that contain this string, in any case.
//   - [WithCursor]: Continue after the record or response that has this cursor.
//   - [WithSince]: Start of the period: a time such as 2026-01-31T12:00:00Z, a day, or an age such as 24h.
//   - [WithUntil]: End of the period, in the same form as since.
func (c *Client) ExportOrganizationAudit(ctx context.Context, org string, w io.Writer, opts ...Option) error {
	return c.request("audit.export", "", opts, org).copyTo(ctx, w)
}

// GetSealKey describes the keys for the secrets and the agents of an organization.
//
//	GET /organizations/{org}/key
func (c *Client) GetSealKey(ctx context.Context, org string, opts ...Option) (model.SealKey, error) {
	return result[model.SealKey](ctx, c.request("organizations.key.show", "", opts, org))
}

// GetSealingKey returns the public key to which secret settings are sealed, to all members of an organization.
//
//	GET /organizations/{org}/sealing-key
//
// Options:
//   - [WithSetting]: Also return the place of this setting, such as environments/Prod/settings/password.
func (c *Client) GetSealingKey(ctx context.Context, org string, opts ...Option) (model.SealingKey, error) {
	return result[model.SealingKey](ctx, c.request("organizations.sealing-key.show", "", opts, org))
}

// RotateSealKey replaces the keys for the secrets and the agents of an organization.
//
//	POST /organizations/{org}/key
//
// Options:
//   - [WithAgents]: Also make each agent replace its own keys.
func (c *Client) RotateSealKey(ctx context.Context, org string, opts ...Option) (model.SealKey, error) {
	return result[model.SealKey](ctx, c.request("organizations.key.rotate", "", opts, org))
}

// ListRollouts returns an organization's rollouts, newest first.
//
//	GET /organizations/{org}/rollouts
//
// Options:
//   - [WithState]: Only rollouts in this state.
//   - [WithEnvironment]: Only rollouts that have a host in this environment.
//   - [WithActor]: Only rollouts of this user or key.
//   - [WithSince]: Start of the period: a time such as 2026-01-31T12:00:00Z, a day, or an age such as 24h.
//   - [WithUntil]: End of the period, in the same form as since.
//   - [WithLimit]: Return at most this many items.
//   - [WithCursor]: Continue after the response that has this cursor.
func (c *Client) ListRollouts(ctx context.Context, org string, opts ...Option) ([]model.Rollout, error) {
	return items[model.Rollout](ctx, c.request("rollouts.list", "", opts, org))
}

// ListRolloutHosts returns the hosts of a rollout with their states.
//
//	GET /organizations/{org}/rollouts/{rollout}/hosts
//
// Options:
//   - [WithState]: Only hosts in this state.
//   - [WithEffects]: Also list the tasks that have changed each host that has succeeded.
func (c *Client) ListRolloutHosts(ctx context.Context, org string, rollout string, opts ...Option) ([]model.RolloutHost, error) {
	return items[model.RolloutHost](ctx, c.request("rollouts.hosts.list", "", opts, org, rollout))
}

// GetRolloutOutput returns the output of a rollout's commands. Hosts with identical results are grouped.
//
//	GET /organizations/{org}/rollouts/{rollout}/output
//
// Options:
//   - [WithHost]: Only this host.
//   - [WithAfter]: Omit the hosts that had already finished at this index, which comes from an earlier response.
//   - [WithFull]: Retrieve up to 16 MiB of this step's output from the host, such as full=command. It requires the parameter host, whose agent must be online.
func (c *Client) GetRolloutOutput(ctx context.Context, org string, rollout string, opts ...Option) (model.RolloutOutput, error) {
	return result[model.RolloutOutput](ctx, c.request("rollouts.output.show", "", opts, org, rollout))
}

// GetLiveOutput returns the lines that the running commands of a rollout have printed recently.
//
//	GET /organizations/{org}/rollouts/{rollout}/live
//
// Options:
//   - [WithAfter]: The cursor of the previous response.
func (c *Client) GetLiveOutput(ctx context.Context, org string, rollout string, opts ...Option) (model.LiveOutput, error) {
	return result[model.LiveOutput](ctx, c.request("rollouts.live.show", "", opts, org, rollout))
}

// PauseRollout pauses a rollout, so that it starts on no more hosts.
//
//	PUT /organizations/{org}/rollouts/{rollout}/_pause
func (c *Client) PauseRollout(ctx context.Context, org string, rollout string, opts ...Option) (model.Rollout, error) {
	return result[model.Rollout](ctx, c.request("rollouts.pause", "", opts, org, rollout))
}

// ResumeRollout resumes a paused or stopped rollout.
//
//	PUT /organizations/{org}/rollouts/{rollout}/_resume
func (c *Client) ResumeRollout(ctx context.Context, org string, rollout string, opts ...Option) (model.Rollout, error) {
	return result[model.Rollout](ctx, c.request("rollouts.resume", "", opts, org, rollout))
}

// CancelRollout cancels the open changes of a rollout.
//
//	PUT /organizations/{org}/rollouts/{rollout}/_cancel
//
// Options:
//   - [WithKill]: Also kill the commands that are running.
func (c *Client) CancelRollout(ctx context.Context, org string, rollout string, opts ...Option) (model.Rollout, error) {
	return result[model.Rollout](ctx, c.request("rollouts.cancel", "", opts, org, rollout))
}

// RetryRollout retries a rollout on its failed hosts.
//
//	PUT /organizations/{org}/rollouts/{rollout}/_retry
//
// Options:
//   - [WithHost]: Only this host.
//   - [WithSkip]: Continue the run of a workflow without what has failed, or without the host that it waits for.
func (c *Client) RetryRollout(ctx context.Context, org string, rollout string, opts ...Option) (model.Rollout, error) {
	return result[model.Rollout](ctx, c.request("rollouts.retry", "", opts, org, rollout))
}

// RevertRollout starts a rollout that undoes another one, and returns the new one.
//
//	PUT /organizations/{org}/rollouts/{rollout}/_revert
//
// Options:
//   - [WithBatch]: Roll out to hosts in waves of this size: a number, or a percentage such as 25%.
//   - [WithMaxFailures]: Stop the rollout when this many hosts have failed.
//   - [WithCanary]: Host that receives the change before all others.
//   - [WithCheck]: Shell command that must succeed on each host after the change. It is retried for up to 5 minutes.
//   - [WithSoak]: Watch each host for this long after its check, such as 10m, and check it again.
func (c *Client) RevertRollout(ctx context.Context, org string, rollout string, opts ...Option) (model.Rollout, error) {
	return result[model.Rollout](ctx, c.request("rollouts.revert", "", opts, org, rollout))
}

// StartRollout runs an action on a selection of hosts.
//
//	POST /organizations/{org}/rollouts/_start
//
// Options:
//   - [WithBatch]: Roll out to hosts in waves of this size: a number, or a percentage such as 25%.
//   - [WithMaxFailures]: Stop the rollout when this many hosts have failed.
//   - [WithCanary]: Host that receives the change before all others.
//   - [WithCheck]: Shell command that must succeed on each host after the change. It is retried for up to 5 minutes.
//   - [WithSoak]: Watch each host for this long after its check, such as 10m, and check it again.
func (c *Client) StartRollout(ctx context.Context, org string, body model.ActionRequest, opts ...Option) (model.Rollout, error) {
	return result[model.Rollout](ctx, c.request("rollouts.start", "", opts, org).json(body))
}

// ApplySite applies a site in one transaction, with one rollout and one change per host.
//
//	POST /organizations/{org}/_apply
//
// Options:
//   - [WithNoRepair]: Deliver only the edits: don't retry failed work, restore drift or continue rollouts.
//   - [WithNoHostFiles]: In a dry run, read no files on hosts, as if you lacked the shell permission.
//   - [WithBatch]: Roll out to hosts in waves of this size: a number, or a percentage such as 25%.
//   - [WithMaxFailures]: Stop the rollout when this many hosts have failed.
//   - [WithCanary]: Host that receives the change before all others.
//   - [WithCheck]: Shell command that must succeed on each host after the change. It is retried for up to 5 minutes.
//   - [WithSoak]: Watch each host for this long after its check, such as 10m, and check it again.
func (c *Client) ApplySite(ctx context.Context, org string, body model.SiteRequest, opts ...Option) (model.Site, error) {
	return result[model.Site](ctx, c.request("sites.apply", "", opts, org).json(body))
}

// CompareSite returns the contents of a site that the server lacks, or else the differences. It changes nothing.
//
//	POST /organizations/{org}/_compare
func (c *Client) CompareSite(ctx context.Context, org string, body model.SiteRequest, opts ...Option) (model.SiteComparison, error) {
	return result[model.SiteComparison](ctx, c.request("sites.compare", "", opts, org).json(body))
}

// ExportSite returns an organization's configuration in the form of a site.
//
//	GET /organizations/{org}/_export
//
// Options:
//   - [WithUnmasked]: Include all secrets, or fail if you may not read some of them.
func (c *Client) ExportSite(ctx context.Context, org string, opts ...Option) (model.SiteExport, error) {
	return result[model.SiteExport](ctx, c.request("sites.export", "", opts, org))
}

// ListSites returns each site with the objects that it owns and its last apply.
//
//	GET /organizations/{org}/sites
func (c *Client) ListSites(ctx context.Context, org string, opts ...Option) ([]model.Site, error) {
	return items[model.Site](ctx, c.request("sites.list", "", opts, org))
}

// ListSiteProblems returns the sites whose latest apply was refused, has failed or is blocked.
//
//	GET /organizations/{org}/site-problems
func (c *Client) ListSiteProblems(ctx context.Context, org string, opts ...Option) ([]model.SiteProblem, error) {
	return items[model.SiteProblem](ctx, c.request("sites.problems.list", "", opts, org))
}

// ReportApply records how an apply of a site has ended. Repeating a report changes nothing.
//
//	POST /organizations/{org}/site-problems/_report
func (c *Client) ReportApply(ctx context.Context, org string, body model.ApplyReport, opts ...Option) error {
	return c.request("sites.report", "", opts, org).json(body).run(ctx)
}

// GetOutcome returns whether hosts have a change: running, succeeded, failed or blocked, with the reasons.
//
//	GET /organizations/{org}/outcome
//
// Options:
//   - [WithRollout]: ID of a rollout that must succeed. It may be repeated.
//   - [WithSite]: Also judge what this site assigns, and what its earlier applies have delivered.
//   - [WithOnly]: Limit the site to this path, such as applications/web. It may be repeated.
//   - [WithMachine]: A host for which the site creates a machine, as ENVIRONMENT/HOST. It may be repeated.
//   - [WithEnvironment]: Also judge this environment as after a promotion or, with site, after a hotfix.
//   - [WithOf]: Also judge all hosts of this object: organization, environment:NAME, role:NAME, application:NAME, platform:NAME or distribution:NAME.
//   - [WithQ]: Also judge the hosts that this selector matches, unless the rollouts have edited them.
//   - [WithDriftBefore]: Drift that was first seen after this time is only named in the notes.
func (c *Client) GetOutcome(ctx context.Context, org string, opts ...Option) (model.Outcome, error) {
	return result[model.Outcome](ctx, c.request("outcome.show", "", opts, org))
}

// ListActions returns the actions that rollouts can run on hosts.
//
//	GET /organizations/{org}/actions
func (c *Client) ListActions(ctx context.Context, org string, opts ...Option) ([]model.ActionDefinition, error) {
	return items[model.ActionDefinition](ctx, c.request("actions.list", "", opts, org))
}

// RunCommand runs a command or a script once on a host, and returns its rollout.
//
//	PUT /organizations/{org}/environments/{env}/hosts/{host}/_run
func (c *Client) RunCommand(ctx context.Context, org string, env string, host string, body model.HostCommand, opts ...Option) (model.Rollout, error) {
	return result[model.Rollout](ctx, c.request("hosts.run", "", opts, org, env, host).json(body))
}

// RetireHost starts a rollout that removes a host from host lists, uninstalls its applications and deletes it. It uses the fields skipCleanup and destroy.
//
//	PUT /organizations/{org}/environments/{env}/hosts/{host}/_retire
func (c *Client) RetireHost(ctx context.Context, org string, env string, host string, body model.HostAction, opts ...Option) (model.Rollout, error) {
	return result[model.Rollout](ctx, c.request("hosts.retire", "", opts, org, env, host).json(body))
}

// ObserveHost starts a rollout that puts a host into observe mode, in which its agent changes nothing.
//
//	PUT /organizations/{org}/environments/{env}/hosts/{host}/_observe
func (c *Client) ObserveHost(ctx context.Context, org string, env string, host string, opts ...Option) (model.Rollout, error) {
	return result[model.Rollout](ctx, c.request("hosts.observe", "", opts, org, env, host))
}

// ManageHost starts a rollout that ends a host's observe mode and applies its whole desired state.
//
//	PUT /organizations/{org}/environments/{env}/hosts/{host}/_manage
func (c *Client) ManageHost(ctx context.Context, org string, env string, host string, opts ...Option) (model.Rollout, error) {
	return result[model.Rollout](ctx, c.request("hosts.manage", "", opts, org, env, host))
}

// PatchHost queues a change that installs the updates that a host has last reported. It uses security, reboot, restart, except and for.
// If there is nothing to do, the change is done and has no tasks.
//
//	PUT /organizations/{org}/environments/{env}/hosts/{host}/_patch
func (c *Client) PatchHost(ctx context.Context, org string, env string, host string, body model.HostAction, opts ...Option) (model.ChangeView, error) {
	return result[model.ChangeView](ctx, c.request("hosts.patch", "", opts, org, env, host).json(body))
}

// RebootHost queues a reboot through the agent, which finishes when the host is back. It uses the field for.
// If there is nothing to do, the change is done and has no tasks.
//
//	PUT /organizations/{org}/environments/{env}/hosts/{host}/_reboot
func (c *Client) RebootHost(ctx context.Context, org string, env string, host string, body model.HostAction, opts ...Option) (model.ChangeView, error) {
	return result[model.ChangeView](ctx, c.request("hosts.reboot", "", opts, org, env, host).json(body))
}

// PauseHost pauses changes and enforcement on a host temporarily. It uses the fields for and reason.
//
//	PUT /organizations/{org}/environments/{env}/hosts/{host}/_pause
func (c *Client) PauseHost(ctx context.Context, org string, env string, host string, body model.HostAction, opts ...Option) (model.Pause, error) {
	return result[model.Pause](ctx, c.request("hosts.pause", "", opts, org, env, host).json(body))
}

// GetEnforcement returns how a host handles drift.
//
//	GET /organizations/{org}/environments/{env}/hosts/{host}/enforcement
//
// Options:
//   - [WithResources]: With false, omit the list of resources.
func (c *Client) GetEnforcement(ctx context.Context, org string, env string, host string, opts ...Option) (model.Enforcement, error) {
	return result[model.Enforcement](ctx, c.request("host.enforcement.show", "", opts, org, env, host))
}

// ResumeHost resumes a paused host.
//
//	PUT /organizations/{org}/environments/{env}/hosts/{host}/_resume
func (c *Client) ResumeHost(ctx context.Context, org string, env string, host string, opts ...Option) error {
	return c.request("hosts.resume", "", opts, org, env, host).run(ctx)
}

// ReapplyDrift queues a change that applies the drifted resources of a host again.
// If there is nothing to do, the change is done and has no tasks.
//
//	PUT /organizations/{org}/environments/{env}/hosts/{host}/drift/_reapply
//
// Options:
//   - [WithResource]: Only this resource.
func (c *Client) ReapplyDrift(ctx context.Context, org string, env string, host string, opts ...Option) (model.ChangeView, error) {
	return result[model.ChangeView](ctx, c.request("host.drift.reapply", "", opts, org, env, host))
}

// ReapplyResource queues a change that applies one drifted resource again.
//
//	PUT /organizations/{org}/environments/{env}/hosts/{host}/drift/applications/{app}/{type}/{file}/_reapply
func (c *Client) ReapplyResource(ctx context.Context, org string, env string, host string, app string, collection string, file string, opts ...Option) (model.ChangeView, error) {
	return result[model.ChangeView](ctx, c.request("host.drift.resource.reapply", "", opts, org, env, host, app, collection, file))
}

// GetTimeline returns the latest entries in a host's timeline, oldest first. The host may have been deleted.
//
//	GET /organizations/{org}/environments/{env}/hosts/{host}/timeline
//
// Options:
//   - [WithKind]: Only entries of this kind.
//   - [WithLimit]: Return at most this many entries.
//   - [WithSince]: Start of the period: a time such as 2026-01-31T12:00:00Z, a day, or an age such as 24h.
//   - [WithUntil]: End of the period, in the same form as since.
func (c *Client) GetTimeline(ctx context.Context, org string, env string, host string, opts ...Option) (spec.Timeline, error) {
	return result[spec.Timeline](ctx, c.request("host.timeline.show", "", opts, org, env, host))
}

// ListRevisions returns the revisions of an organization's desired state, newest first.
//
//	GET /organizations/{org}/revisions
//
// Options:
//   - [WithSite]: Only revisions that this site has applied.
//   - [WithActor]: Only revisions of this user or key.
//   - [WithHost]: Only revisions that concern this host, as HOST or ENVIRONMENT/HOST.
//   - [WithLimit]: Return at most this many items.
//   - [WithCursor]: Continue after the response that has this cursor.
func (c *Client) ListRevisions(ctx context.Context, org string, opts ...Option) ([]model.Revision, error) {
	return items[model.Revision](ctx, c.request("revisions.list", "", opts, org))
}

// GetRevision returns a revision with the objects that it changes, and the hosts that have it or are waiting for it.
//
//	GET /organizations/{org}/revisions/{revision}
func (c *Client) GetRevision(ctx context.Context, org string, revision string, opts ...Option) (model.RevisionDetails, error) {
	return result[model.RevisionDetails](ctx, c.request("revisions.show", "", opts, org, revision))
}

// GetRevisionDiff returns a unified diff for each object and file that a revision changes. Secrets are always masked.
//
//	GET /organizations/{org}/revisions/{revision}/diff
func (c *Client) GetRevisionDiff(ctx context.Context, org string, revision string, opts ...Option) (model.RevisionDiff, error) {
	return result[model.RevisionDiff](ctx, c.request("revisions.diff.show", "", opts, org, revision))
}

// RevertRevision restores the values from before a revision as a new revision, and returns the new revision's rollout.
//
//	POST /organizations/{org}/revisions/{revision}/_revert
//
// Options:
//   - [WithBatch]: Roll out to hosts in waves of this size: a number, or a percentage such as 25%.
//   - [WithMaxFailures]: Stop the rollout when this many hosts have failed.
//   - [WithCanary]: Host that receives the change before all others.
//   - [WithCheck]: Shell command that must succeed on each host after the change. It is retried for up to 5 minutes.
//   - [WithSoak]: Watch each host for this long after its check, such as 10m, and check it again.
func (c *Client) RevertRevision(ctx context.Context, org string, revision string, opts ...Option) (model.Rollout, error) {
	return result[model.Rollout](ctx, c.request("revisions.revert", "", opts, org, revision))
}

// ListTracks returns what each environment runs and what is waiting for promotion. The list is empty if no environment has promoteFrom.
//
//	GET /organizations/{org}/tracks
func (c *Client) ListTracks(ctx context.Context, org string, opts ...Option) ([]model.Track, error) {
	return items[model.Track](ctx, c.request("tracks.list", "", opts, org))
}

// GetPromotionDiff returns a unified diff for each object and file that a promotion would change. Secrets are masked.
//
//	GET /organizations/{org}/environments/{env}/promotion/diff
//
// Options:
//   - [WithTo]: Promote only the revisions up to this number.
func (c *Client) GetPromotionDiff(ctx context.Context, org string, env string, opts ...Option) (model.PromotionDiff, error) {
	return result[model.PromotionDiff](ctx, c.request("promotion.diff.show", "", opts, org, env))
}

// Promote delivers the released state of the environment in promoteFrom to this environment, and repairs its hosts.
//
//	POST /organizations/{org}/environments/{env}/_promote
//
// Options:
//   - [WithTo]: Promote only the revisions up to this number.
//   - [WithNoRepair]: Deliver only the edits: don't retry failed work, restore drift or continue rollouts.
//   - [WithOverride]: Numbers of revisions, separated by commas: hotfixes that may be replaced, canceled or reverted revisions that may be restored, and revisions that may be failing.
//   - [WithBatch]: Roll out to hosts in waves of this size: a number, or a percentage such as 25%.
//   - [WithMaxFailures]: Stop the rollout when this many hosts have failed.
//   - [WithCanary]: Host that receives the change before all others.
//   - [WithCheck]: Shell command that must succeed on each host after the change. It is retried for up to 5 minutes.
//   - [WithSoak]: Watch each host for this long after its check, such as 10m, and check it again.
func (c *Client) Promote(ctx context.Context, org string, env string, opts ...Option) (model.TrackChange, error) {
	return result[model.TrackChange](ctx, c.request("promotion.start", "", opts, org, env))
}

// RevertEnvironment returns an environment with promoteFrom to the state that it had at an earlier time, as a new revision.
//
//	POST /organizations/{org}/environments/{env}/_revert
//
// Options:
//   - [WithTo]: The time to return to, such as 2026-01-31T12:00:00Z, or an age such as 24h.
//   - [WithBatch]: Roll out to hosts in waves of this size: a number, or a percentage such as 25%.
//   - [WithMaxFailures]: Stop the rollout when this many hosts have failed.
//   - [WithCanary]: Host that receives the change before all others.
//   - [WithCheck]: Shell command that must succeed on each host after the change. It is retried for up to 5 minutes.
//   - [WithSoak]: Watch each host for this long after its check, such as 10m, and check it again.
func (c *Client) RevertEnvironment(ctx context.Context, org string, env string, opts ...Option) (model.TrackChange, error) {
	return result[model.TrackChange](ctx, c.request("tracks.environment.revert", "", opts, org, env))
}

// RevertOrganization returns the environments without promoteFrom to the state of an earlier time, as a new revision.
//
//	POST /organizations/{org}/_revert
//
// Options:
//   - [WithTo]: The time to return to, such as 2026-01-31T12:00:00Z, or an age such as 24h.
//   - [WithBatch]: Roll out to hosts in waves of this size: a number, or a percentage such as 25%.
//   - [WithMaxFailures]: Stop the rollout when this many hosts have failed.
//   - [WithCanary]: Host that receives the change before all others.
//   - [WithCheck]: Shell command that must succeed on each host after the change. It is retried for up to 5 minutes.
//   - [WithSoak]: Watch each host for this long after its check, such as 10m, and check it again.
func (c *Client) RevertOrganization(ctx context.Context, org string, opts ...Option) (model.TrackChange, error) {
	return result[model.TrackChange](ctx, c.request("tracks.main.revert", "", opts, org))
}

// ListStoredRequests returns the requests that were stored to run later, newest first.
//
//	GET /organizations/{org}/requests
//
// Options:
//   - [WithState]: Only requests in this state.
func (c *Client) ListStoredRequests(ctx context.Context, org string, opts ...Option) ([]model.StoredRequest, error) {
	return items[model.StoredRequest](ctx, c.request("requests.list", "", opts, org))
}

// GetStoredRequest returns a stored request. It includes the plan if the caller could make the same request.
//
//	GET /organizations/{org}/requests/{request}
func (c *Client) GetStoredRequest(ctx context.Context, org string, request string, opts ...Option) (model.StoredRequest, error) {
	return result[model.StoredRequest](ctx, c.request("requests.show", "", opts, org, request))
}

// ApproveStoredRequest approves another user's request, and runs it if it is due. The returned state says whether it ran.
//
//	PUT /organizations/{org}/requests/{request}/_approve
func (c *Client) ApproveStoredRequest(ctx context.Context, org string, request string, opts ...Option) (model.StoredRequest, error) {
	return result[model.StoredRequest](ctx, c.request("requests.approve", "", opts, org, request))
}

// RejectStoredRequest rejects a stored request, so that it never runs.
//
//	PUT /organizations/{org}/requests/{request}/_reject
//
// Options:
//   - [WithReason]: Reason to show to the person who made the request.
func (c *Client) RejectStoredRequest(ctx context.Context, org string, request string, opts ...Option) (model.StoredRequest, error) {
	return result[model.StoredRequest](ctx, c.request("requests.reject", "", opts, org, request))
}

// WithdrawStoredRequest withdraws one of the caller's stored requests, so that it never runs.
//
//	PUT /organizations/{org}/requests/{request}/_withdraw
func (c *Client) WithdrawStoredRequest(ctx context.Context, org string, request string, opts ...Option) (model.StoredRequest, error) {
	return result[model.StoredRequest](ctx, c.request("requests.withdraw", "", opts, org, request))
}

// RequestSessions requests an hour of sessions on a host, exempt from its environment's gates.
//
//	PUT /organizations/{org}/environments/{env}/hosts/{host}/ssh/_request
func (c *Client) RequestSessions(ctx context.Context, org string, env string, host string, opts ...Option) (spec.SessionGrant, error) {
	return result[spec.SessionGrant](ctx, c.request("host.ssh.request", "", opts, org, env, host))
}

// AdoptDrift changes the desired state to match a drifted resource. A dry run returns the proposal to send.
//
//	PUT /organizations/{org}/environments/{env}/hosts/{host}/drift/_adopt
//
// Options:
//   - [WithBatch]: Roll out to hosts in waves of this size: a number, or a percentage such as 25%.
//   - [WithMaxFailures]: Stop the rollout when this many hosts have failed.
//   - [WithCanary]: Host that receives the change before all others.
//   - [WithCheck]: Shell command that must succeed on each host after the change. It is retried for up to 5 minutes.
//   - [WithSoak]: Watch each host for this long after its check, such as 10m, and check it again.
func (c *Client) AdoptDrift(ctx context.Context, org string, env string, host string, body model.AdoptRequest, opts ...Option) (model.Adoption, error) {
	return result[model.Adoption](ctx, c.request("host.drift.adopt", "", opts, org, env, host).json(body))
}

// WaiveDrift accepts the drift of a resource temporarily. It uses the fields resource, reason, any, and until or for.
//
//	PUT /organizations/{org}/environments/{env}/hosts/{host}/drift/_waive
func (c *Client) WaiveDrift(ctx context.Context, org string, env string, host string, body model.HostAction, opts ...Option) (model.HostWaiver, error) {
	return result[model.HostWaiver](ctx, c.request("host.drift.waive", "", opts, org, env, host).json(body))
}

// RevokeWaiver ends the waiver for a resource. It only uses the field resource.
//
//	PUT /organizations/{org}/environments/{env}/hosts/{host}/drift/_revoke
func (c *Client) RevokeWaiver(ctx context.Context, org string, env string, host string, body model.HostAction, opts ...Option) (model.HostWaiver, error) {
	return result[model.HostWaiver](ctx, c.request("host.drift.revoke", "", opts, org, env, host).json(body))
}

// ListWaivers returns the waivers of an organization's hosts.
//
//	GET /organizations/{org}/waivers
//
// Options:
//   - [WithQ]: Only the hosts that this selector matches.
func (c *Client) ListWaivers(ctx context.Context, org string, opts ...Option) ([]model.HostWaiver, error) {
	return items[model.HostWaiver](ctx, c.request("waivers.list", "", opts, org))
}

// SelectHosts returns summaries of the hosts that a selector matches, in all environments.
//
//	GET /organizations/{org}/hosts
//
// Options:
//   - [WithQ]: Only the hosts that this selector matches.
//   - [WithSort]: Key to sort by. To read every page, use name: other keys let items move between pages.
//   - [WithGroup]: Key to group by.
//   - [WithOffset]: Skip this many items.
//   - [WithLimit]: Return at most this many items.
//   - [WithCursor]: Continue after the response that has this cursor.
func (c *Client) SelectHosts(ctx context.Context, org string, opts ...Option) (spec.HostList, error) {
	return result[spec.HostList](ctx, c.request("fleet.hosts.list", "", opts, org))
}

// SuggestSelector returns the words that could complete a selector.
//
//	GET /organizations/{org}/hosts/_suggest
//
// Options:
//   - [WithQ]: The selector so far.
func (c *Client) SuggestSelector(ctx context.Context, org string, opts ...Option) ([]model.Suggestion, error) {
	return items[model.Suggestion](ctx, c.request("fleet.suggest", "", opts, org))
}

// ListHostCounts returns how many hosts had each status over time.
//
//	GET /organizations/{org}/hosts/_history
//
// Options:
//   - [WithSince]: Start of the period: an age such as 24h or 7d, or a time.
func (c *Client) ListHostCounts(ctx context.Context, org string, opts ...Option) ([]model.HostCounts, error) {
	return items[model.HostCounts](ctx, c.request("fleet.history", "", opts, org))
}

// ListPrometheusTargets returns the hosts that a selector matches and that have an address, for Prometheus's http_sd.
//
//	GET /organizations/{org}/hosts/_prometheus
//
// Options:
//   - [WithQ]: Selector of the hosts.
//   - [WithPort]: Port of the targets; 9100 by default.
func (c *Client) ListPrometheusTargets(ctx context.Context, org string, opts ...Option) ([]spec.PrometheusTarget, error) {
	return result[[]spec.PrometheusTarget](ctx, c.request("fleet.prometheus", "", opts, org))
}

// GetAnsibleInventory returns the hosts that a selector matches as an Ansible inventory.
//
//	GET /organizations/{org}/hosts/_ansible
//
// Options:
//   - [WithQ]: Selector of the hosts.
func (c *Client) GetAnsibleInventory(ctx context.Context, org string, opts ...Option) (spec.AnsibleInventory, error) {
	return result[spec.AnsibleInventory](ctx, c.request("fleet.ansible", "", opts, org))
}

// SelectDrift returns the drift of the hosts that a selector matches, in groups.
//
//	GET /organizations/{org}/drift
//
// Options:
//   - [WithResource]: Only the drift of this resource.
//   - [WithQ]: Only the hosts that this selector matches.
//   - [WithSort]: Key to sort by. To read every page, use name: other keys let items move between pages.
//   - [WithGroup]: Key to group by.
//   - [WithOffset]: Skip this many items.
//   - [WithLimit]: Return at most this many items.
//   - [WithCursor]: Continue after the response that has this cursor.
func (c *Client) SelectDrift(ctx context.Context, org string, opts ...Option) (model.DriftList, error) {
	return result[model.DriftList](ctx, c.request("fleet.drift.list", "", opts, org))
}

// Search returns the objects of an organization that match a search, best match first.
//
//	GET /organizations/{org}/_search
//
// Options:
//   - [WithQ]: Words to search for.
//   - [WithLimit]: Return at most this many items.
//   - [WithCursor]: Continue after the response that has this cursor.
func (c *Client) Search(ctx context.Context, org string, opts ...Option) (spec.SearchResults, error) {
	return result[spec.SearchResults](ctx, c.request("fleet.search", "", opts, org))
}

// ListRoles returns every role that the caller may see.
//
//	GET /organizations/{org}/roles
//
// Options:
//   - [WithSecretOnly]: Show only secret settings.
//   - [WithNoSecret]: Omit secret settings.
//   - [WithObfuscate]: Mask secret values.
func (c *Client) ListRoles(ctx context.Context, org string, opts ...Option) ([]model.Role, error) {
	return items[model.Role](ctx, c.request("roles.list", "", opts, org))
}

// CreateRole creates the role in the body.
//
//	POST /organizations/{org}/roles
//
// Options:
//   - [WithLibrary]: Copy an application that only the library has into the organization.
func (c *Client) CreateRole(ctx context.Context, org string, body model.Role, opts ...Option) (model.Role, error) {
	return result[model.Role](ctx, c.request("roles.create", "", opts, org).json(body))
}

// GetRole returns one role.
//
//	GET /organizations/{org}/roles/{role}
//
// Options:
//   - [WithSecretOnly]: Show only secret settings.
//   - [WithNoSecret]: Omit secret settings.
//   - [WithObfuscate]: Mask secret values.
func (c *Client) GetRole(ctx context.Context, org string, role string, opts ...Option) (model.Role, error) {
	return result[model.Role](ctx, c.request("roles.show", "", opts, org, role))
}

// UpdateRole updates one role. Fields that the body omits stay unchanged. It ignores settings, which have their own routes.
//
//	PUT /organizations/{org}/roles/{role}
//
// Options:
//   - [WithForce]: Apply all affected resources to their hosts again, even if nothing differs.
//   - [WithLibrary]: Copy an application that only the library has into the organization.
func (c *Client) UpdateRole(ctx context.Context, org string, role string, body model.Role, opts ...Option) (model.Role, error) {
	return result[model.Role](ctx, c.request("roles.update", "", opts, org, role).json(body))
}

// DeleteRole deletes one role.
//
//	DELETE /organizations/{org}/roles/{role}
func (c *Client) DeleteRole(ctx context.Context, org string, role string, opts ...Option) error {
	return c.request("roles.delete", "", opts, org, role).run(ctx)
}

// CreateRun asks the hosts that a selector matches to execute an inventory command.
//
//	POST /organizations/{org}/inventory/runs
func (c *Client) CreateRun(ctx context.Context, org string, body spec.RunRequest, opts ...Option) (spec.Run, error) {
	return result[spec.Run](ctx, c.request("inventory.runs.create", "", opts, org).json(body))
}

// ListRuns returns the runs of inventory commands.
//
//	GET /organizations/{org}/inventory/runs
func (c *Client) ListRuns(ctx context.Context, org string, opts ...Option) ([]spec.Run, error) {
	return items[spec.Run](ctx, c.request("inventory.runs.list", "", opts, org))
}

// GetRun returns a run with what its hosts have reported.
//
//	GET /organizations/{org}/inventory/runs/{run}
//
// Options:
//   - [WithAfter]: Skip this many results: the field next of the previous response.
//   - [WithValues]: Include the values of the documents.
func (c *Client) GetRun(ctx context.Context, org string, run string, opts ...Option) (spec.RunProgress, error) {
	return result[spec.RunProgress](ctx, c.request("inventory.runs.show", "", opts, org, run))
}

// CancelRun cancels a run.
//
//	PUT /organizations/{org}/inventory/runs/{run}/_cancel
func (c *Client) CancelRun(ctx context.Context, org string, run string, opts ...Option) (spec.Run, error) {
	return result[spec.Run](ctx, c.request("inventory.runs.cancel", "", opts, org, run))
}

// ListHostDocuments returns the latest documents of a host, without their values.
//
//	GET /organizations/{org}/environments/{env}/hosts/{host}/inventory/documents
func (c *Client) ListHostDocuments(ctx context.Context, org string, env string, host string, opts ...Option) ([]spec.Document, error) {
	return items[spec.Document](ctx, c.request("host.inventory.documents.list", "", opts, org, env, host))
}

// GetDocument returns a document of a host with its value.
//
//	GET /organizations/{org}/environments/{env}/hosts/{host}/inventory/documents/{command}
//
// Options:
//   - [WithVersion]: Number of the version; the latest by default.
//   - [WithAt]: Use the version that was the latest at this time.
//   - [WithPath]: Return only the part of the value at this path.
func (c *Client) GetDocument(ctx context.Context, org string, env string, host string, command string, opts ...Option) (spec.Document, error) {
	return result[spec.Document](ctx, c.request("host.inventory.documents.show", "", opts, org, env, host, command))
}

// DeleteDocument deletes a plugin's document of a host with all its versions.
//
//	DELETE /organizations/{org}/environments/{env}/hosts/{host}/inventory/documents/{command}
func (c *Client) DeleteDocument(ctx context.Context, org string, env string, host string, command string, opts ...Option) error {
	return c.request("host.inventory.documents.delete", "", opts, org, env, host, command).run(ctx)
}

// ListDocumentVersions returns the versions of a document, without their values.
//
//	GET /organizations/{org}/environments/{env}/hosts/{host}/inventory/documents/{command}/versions
func (c *Client) ListDocumentVersions(ctx context.Context, org string, env string, host string, command string, opts ...Option) ([]spec.Document, error) {
	return items[spec.Document](ctx, c.request("host.inventory.documents.versions.list", "", opts, org, env, host, command))
}

// DiffDocument compares two versions of a document, or the documents of two hosts.
//
//	GET /organizations/{org}/environments/{env}/hosts/{host}/inventory/documents/{command}/diff
//
// Options:
//   - [WithFrom]: Number or time of the first version.
//   - [WithTo]: Number or time of the second version; the latest by default.
//   - [WithOther]: Host to compare with, as ENVIRONMENT/HOST.
func (c *Client) DiffDocument(ctx context.Context, org string, env string, host string, command string, opts ...Option) (spec.DocumentDiff, error) {
	return result[spec.DocumentDiff](ctx, c.request("host.inventory.documents.diff.show", "", opts, org, env, host, command))
}

// ListDocuments returns the documents of the hosts that a selector matches.
//
//	GET /organizations/{org}/inventory/documents
//
// Options:
//   - [WithCommand]: Only documents of this inventory command.
//   - [WithQ]: Only the hosts that this selector matches.
//   - [WithPath]: Return only the part of the value at this path.
//   - [WithAt]: Use the version that was the latest at this time.
func (c *Client) ListDocuments(ctx context.Context, org string, opts ...Option) ([]spec.Document, error) {
	return items[spec.Document](ctx, c.request("inventory.documents.list", "", opts, org))
}

// ListInstalledPackages returns the packages that hosts have installed.
//
//	GET /organizations/{org}/inventory/packages
//
// Options:
//   - [WithName]: Only packages whose names match this pattern.
//   - [WithQ]: Only the hosts that this selector matches.
//   - [WithOlderThan]: Only versions before this one.
//   - [WithUpdates]: Only packages that have an update, with the offered version.
//   - [WithSecurity]: Only packages that have a security update, with the offered version.
func (c *Client) ListInstalledPackages(ctx context.Context, org string, opts ...Option) ([]spec.InstalledPackage, error) {
	return items[spec.InstalledPackage](ctx, c.request("inventory.packages.list", "", opts, org))
}

// ListDesigns returns the design documents of an organization.
//
//	GET /organizations/{org}/inventory/designs
func (c *Client) ListDesigns(ctx context.Context, org string, opts ...Option) ([]spec.Design, error) {
	return items[spec.Design](ctx, c.request("inventory.designs.list", "", opts, org))
}

// LoadDesigns stores design documents, replacing any that have the same names.
//
//	PUT /organizations/{org}/inventory/designs
func (c *Client) LoadDesigns(ctx context.Context, org string, body spec.Designs, opts ...Option) ([]spec.Design, error) {
	return items[spec.Design](ctx, c.request("inventory.designs.load", "", opts, org).json(body))
}

// DeleteDesign deletes a design document.
//
//	DELETE /organizations/{org}/inventory/designs/{design}
func (c *Client) DeleteDesign(ctx context.Context, org string, design string, opts ...Option) error {
	return c.request("inventory.designs.delete", "", opts, org, design).run(ctx)
}

// QueryView computes a view over the documents of hosts.
//
//	GET /organizations/{org}/inventory/designs/{design}/views/{view}
//
// Options:
//   - [WithQ]: Only the hosts that this selector matches.
//   - [WithKey]: Only rows with this key, in JSON.
//   - [WithStartkey]: First key, in JSON.
//   - [WithEndkey]: Last key, in JSON.
//   - [WithDescending]: Reverse the order.
//   - [WithReduce]: With false, skip the reduce function.
//   - [WithGroup]: Reduce the rows of each key separately.
//   - [WithGroupLevel]: Group by this many elements of keys that are arrays.
//   - [WithLimit]: Return at most this many rows.
func (c *Client) QueryView(ctx context.Context, org string, design string, view string, opts ...Option) (spec.ViewResult, error) {
	return result[spec.ViewResult](ctx, c.request("inventory.designs.views.show", "", opts, org, design, view))
}

// GetFactReview returns what a host's machine has reported, and the new secrets that this would deliver.
//
//	GET /organizations/{org}/environments/{env}/hosts/{host}/factreview
func (c *Client) GetFactReview(ctx context.Context, org string, env string, host string, opts ...Option) (model.FactReview, error) {
	return result[model.FactReview](ctx, c.request("host.facts.review.show", "", opts, org, env, host))
}

// ApproveFacts accepts what a host's machine has reported, unless that has changed since the review.
//
//	PUT /organizations/{org}/environments/{env}/hosts/{host}/factreview/_approve
func (c *Client) ApproveFacts(ctx context.Context, org string, env string, host string, review string, opts ...Option) error {
	return c.request("host.facts.review.approve", "", opts, org, env, host, review).run(ctx)
}

// RejectFacts rejects what a host's machine has reported. The host keeps its earlier facts.
//
//	PUT /organizations/{org}/environments/{env}/hosts/{host}/factreview/_reject
func (c *Client) RejectFacts(ctx context.Context, org string, env string, host string, review string, opts ...Option) error {
	return c.request("host.facts.review.reject", "", opts, org, env, host, review).run(ctx)
}

// GetSSHHostKey returns a host's SSH host key.
//
//	GET /organizations/{org}/environments/{env}/hosts/{host}/ssh/key
func (c *Client) GetSSHHostKey(ctx context.Context, org string, env string, host string, opts ...Option) (spec.SSHHostKey, error) {
	return result[spec.SSHHostKey](ctx, c.request("host.ssh.key.show", "", opts, org, env, host))
}

// ListHostSessions returns the caller's sessions and those on hosts that the caller administers, newest first.
//
//	GET /organizations/{org}/sessions
//
// Options:
//   - [WithEnvironment]: Only sessions on hosts of this environment.
//   - [WithHost]: Only sessions on hosts with this name.
//   - [WithOpen]: With true, only sessions that have not ended.
func (c *Client) ListHostSessions(ctx context.Context, org string, opts ...Option) ([]model.HostSession, error) {
	return items[model.HostSession](ctx, c.request("hostsessions.list", "", opts, org))
}

// GetRecording writes the recording of a session as asciicast v2.
//
//	GET /organizations/{org}/sessions/{id}/recording
func (c *Client) GetRecording(ctx context.Context, org string, id string, w io.Writer, opts ...Option) error {
	return c.request("hostsessions.recording.show", "", opts, org, id).copyTo(ctx, w)
}

// DeleteRecording deletes the recording of a session that has ended. It is for administrators of the organization.
//
//	DELETE /organizations/{org}/sessions/{id}/recording
func (c *Client) DeleteRecording(ctx context.Context, org string, id string, opts ...Option) error {
	return c.request("hostsessions.recording.delete", "", opts, org, id).run(ctx)
}

// KillHostSession ends a session.
//
//	POST /organizations/{org}/sessions/{id}/_kill
func (c *Client) KillHostSession(ctx context.Context, org string, id string, opts ...Option) error {
	return c.request("hostsessions.kill", "", opts, org, id).run(ctx)
}

// ListPatches returns the packages that patching upgraded during a period, and the security updates that were still missing at its end.
//
//	GET /organizations/{org}/reports/patches
//
// Options:
//   - [WithEnvironment]: Only hosts that were in this environment.
//   - [WithSince]: Start of the period: a time such as 2026-01-31T12:00:00Z, a day, or an age such as 24h.
//   - [WithUntil]: End of the period, in the same form as since.
func (c *Client) ListPatches(ctx context.Context, org string, opts ...Option) ([]model.PatchRow, error) {
	return items[model.PatchRow](ctx, c.request("reports.patches.list", "", opts, org))
}

// ListDeletedHosts returns the last 10,000 hosts that were deleted during a period, newest first.
//
//	GET /organizations/{org}/reports/deleted-hosts
//
// Options:
//   - [WithSince]: Start of the period: a time such as 2026-01-31T12:00:00Z, a day, or an age such as 24h.
//   - [WithUntil]: End of the period, in the same form as since.
func (c *Client) ListDeletedHosts(ctx context.Context, org string, opts ...Option) ([]model.DeletedHost, error) {
	return items[model.DeletedHost](ctx, c.request("reports.deletedhosts.list", "", opts, org))
}

// ListVulnerabilities returns the vulnerable source packages of the hosts that a selector matches.
//
//	GET /organizations/{org}/vulnerabilities
//
// Options:
//   - [WithQ]: Only the hosts that this selector matches.
//   - [WithAll]: Include the vulnerabilities that have no fix or are unimportant.
//   - [WithPackage]: List each CVE of this source package.
func (c *Client) ListVulnerabilities(ctx context.Context, org string, opts ...Option) (spec.VulnerabilityList, error) {
	return result[spec.VulnerabilityList](ctx, c.request("vulnerabilities.list", "", opts, org))
}

// GetVulnerability returns which of the hosts that a selector matches have a vulnerability.
//
//	GET /organizations/{org}/vulnerabilities/{cve}
//
// Options:
//   - [WithQ]: Only the hosts that this selector matches.
func (c *Client) GetVulnerability(ctx context.Context, org string, cve string, opts ...Option) (spec.Vulnerability, error) {
	return result[spec.Vulnerability](ctx, c.request("vulnerabilities.show", "", opts, org, cve))
}

// ListAdvisories returns the releases that hosts run or that have advisories. It is for cluster administrators.
//
//	GET /advisories
func (c *Client) ListAdvisories(ctx context.Context, opts ...Option) ([]spec.AdvisoryTable, error) {
	return items[spec.AdvisoryTable](ctx, c.request("advisories.list", "", opts))
}

// UpdateAdvisories replaces the advisories for the releases in a file that muster vuln update --save has written. It is for cluster administrators.
//
//	POST /advisories
//
// Options:
//   - [WithForce]: Accept advisories that are older, or have lost a fifth of their rows.
func (c *Client) UpdateAdvisories(ctx context.Context, content []byte, opts ...Option) ([]spec.AdvisoryTable, error) {
	return items[spec.AdvisoryTable](ctx, c.request("advisories.update", "", opts).form(content))
}

// ListWorkflows returns every workflow that the caller may see.
//
//	GET /organizations/{org}/workflows
//
// Options:
//   - [WithSecretOnly]: Show only secret settings.
//   - [WithNoSecret]: Omit secret settings.
//   - [WithObfuscate]: Mask secret values.
func (c *Client) ListWorkflows(ctx context.Context, org string, opts ...Option) ([]model.Workflow, error) {
	return items[model.Workflow](ctx, c.request("workflows.list", "", opts, org))
}

// CreateWorkflow creates the workflow in the body.
//
//	POST /organizations/{org}/workflows
func (c *Client) CreateWorkflow(ctx context.Context, org string, body model.Workflow, opts ...Option) (model.Workflow, error) {
	return result[model.Workflow](ctx, c.request("workflows.create", "", opts, org).json(body))
}

// GetWorkflow returns one workflow.
//
//	GET /organizations/{org}/workflows/{workflow}
//
// Options:
//   - [WithSecretOnly]: Show only secret settings.
//   - [WithNoSecret]: Omit secret settings.
//   - [WithObfuscate]: Mask secret values.
func (c *Client) GetWorkflow(ctx context.Context, org string, workflow string, opts ...Option) (model.Workflow, error) {
	return result[model.Workflow](ctx, c.request("workflows.show", "", opts, org, workflow))
}

// UpdateWorkflow updates one workflow. Fields that the body omits stay unchanged.
//
//	PUT /organizations/{org}/workflows/{workflow}
//
// Options:
//   - [WithForce]: Apply all affected resources to their hosts again, even if nothing differs.
func (c *Client) UpdateWorkflow(ctx context.Context, org string, workflow string, body model.Workflow, opts ...Option) (model.Workflow, error) {
	return result[model.Workflow](ctx, c.request("workflows.update", "", opts, org, workflow).json(body))
}

// DeleteWorkflow deletes one workflow.
//
//	DELETE /organizations/{org}/workflows/{workflow}
func (c *Client) DeleteWorkflow(ctx context.Context, org string, workflow string, opts ...Option) error {
	return c.request("workflows.delete", "", opts, org, workflow).run(ctx)
}

// RunWorkflow starts a run of a workflow. The routes for rollouts control the run by its ID.
//
//	PUT /organizations/{org}/workflows/{workflow}/_run
//
// Options:
//   - [WithQ]: Selector that replaces the workflow's hosts in this run.
//   - [WithScheduled]: Run it like a scheduled run, which skips offline hosts. Approved schedules use this.
//   - [WithBatch]: Roll out to hosts in waves of this size: a number, or a percentage such as 25%.
//   - [WithMaxFailures]: Stop the rollout when this many hosts have failed.
//   - [WithCanary]: Host that receives the change before all others.
//   - [WithCheck]: Shell command that must succeed on each host after the change. It is retried for up to 5 minutes.
//   - [WithSoak]: Watch each host for this long after its check, such as 10m, and check it again.
func (c *Client) RunWorkflow(ctx context.Context, org string, workflow string, opts ...Option) (model.WorkflowRun, error) {
	return result[model.WorkflowRun](ctx, c.request("workflows.run", "", opts, org, workflow))
}

// RunHostWorkflow starts a run of a workflow on one host. It requires no permission on the organization.
//
//	PUT /organizations/{org}/environments/{env}/hosts/{host}/workflows/{workflow}/_run
//
// Options:
//   - [WithBatch]: Roll out to hosts in waves of this size: a number, or a percentage such as 25%.
//   - [WithMaxFailures]: Stop the rollout when this many hosts have failed.
//   - [WithCanary]: Host that receives the change before all others.
//   - [WithCheck]: Shell command that must succeed on each host after the change. It is retried for up to 5 minutes.
//   - [WithSoak]: Watch each host for this long after its check, such as 10m, and check it again.
func (c *Client) RunHostWorkflow(ctx context.Context, org string, env string, host string, workflow string, opts ...Option) (model.WorkflowRun, error) {
	return result[model.WorkflowRun](ctx, c.request("host.workflows.run", "", opts, org, env, host, workflow))
}

// ListWorkflowRuns returns the last 100 runs of a workflow, newest first, including missed runs.
//
//	GET /organizations/{org}/workflows/{workflow}/runs
func (c *Client) ListWorkflowRuns(ctx context.Context, org string, workflow string, opts ...Option) ([]model.WorkflowRun, error) {
	return items[model.WorkflowRun](ctx, c.request("workflows.runs.list", "", opts, org, workflow))
}

// GetWorkflowRun returns a run of a workflow with the steps of each host.
//
//	GET /organizations/{org}/workflows/{workflow}/runs/{run}
func (c *Client) GetWorkflowRun(ctx context.Context, org string, workflow string, run string, opts ...Option) (model.WorkflowRun, error) {
	return result[model.WorkflowRun](ctx, c.request("workflows.runs.show", "", opts, org, workflow, run))
}

// GetSchedule returns the next times at which a workflow with a schedule would run.
//
//	GET /organizations/{org}/_schedule
//
// Options:
//   - [WithSchedule]: Schedule to preview, such as sat 03:00 Europe/Brussels.
//   - [WithAt]: Time of a single run, or at which the schedule starts.
func (c *Client) GetSchedule(ctx context.Context, org string, opts ...Option) (spec.Schedule, error) {
	return result[spec.Schedule](ctx, c.request("schedule.show", "", opts, org))
}

// GetOwnQuota returns the quota of an organization and its usage. It is for members of the organization.
//
//	GET /organizations/{org}/quota
func (c *Client) GetOwnQuota(ctx context.Context, org string, opts ...Option) (model.QuotaUse, error) {
	return result[model.QuotaUse](ctx, c.request("quota.show", "", opts, org))
}

// ListQuotas returns the quotas of all organizations and their usage.
//
//	GET /quotas
func (c *Client) ListQuotas(ctx context.Context, opts ...Option) ([]model.QuotaUse, error) {
	return items[model.QuotaUse](ctx, c.request("quotas.list", "", opts))
}

// GetQuota returns the quota of an organization and its usage. It is for cluster administrators.
//
//	GET /quotas/{name}
func (c *Client) GetQuota(ctx context.Context, name string, opts ...Option) (model.QuotaUse, error) {
	return result[model.QuotaUse](ctx, c.request("quotas.show", "", opts, name))
}

// UpdateQuota changes the quota of an organization.
//
//	PUT /quotas/{name}
func (c *Client) UpdateQuota(ctx context.Context, name string, body model.Quota, opts ...Option) (model.QuotaUse, error) {
	return result[model.QuotaUse](ctx, c.request("quotas.update", "", opts, name).json(body))
}

// DeleteQuota resets an organization's quota to the default.
//
//	DELETE /quotas/{name}
func (c *Client) DeleteQuota(ctx context.Context, name string, opts ...Option) error {
	return c.request("quotas.delete", "", opts, name).run(ctx)
}

// SuspendOrganization suspends an organization, or replaces the reason.
//
//	PUT /suspensions/{name}
func (c *Client) SuspendOrganization(ctx context.Context, name string, body model.Suspension, opts ...Option) (model.Suspension, error) {
	return result[model.Suspension](ctx, c.request("suspensions.set", "", opts, name).json(body))
}

// ResumeOrganization ends the suspension of an organization.
//
//	DELETE /suspensions/{name}
func (c *Client) ResumeOrganization(ctx context.Context, name string, opts ...Option) error {
	return c.request("suspensions.delete", "", opts, name).run(ctx)
}

// AppointAdministrator makes a user the administrator of an organization that has none.
//
//	PUT /administrators/{name}
func (c *Client) AppointAdministrator(ctx context.Context, name string, body spec.Appointment, opts ...Option) error {
	return c.request("administrators.appoint", "", opts, name).json(body).run(ctx)
}

// ListSiteUsage returns the usage of all organizations for each day, including deleted ones. It returns CSV to a client that accepts text/csv.
//
//	GET /usage
//
// Options:
//   - [WithOrganization]: Only the organizations with this name.
//   - [WithFrom]: First day in UTC, such as 2026-01-01; by default 30 days before the last.
//   - [WithTo]: Last day in UTC; by default today.
func (c *Client) ListSiteUsage(ctx context.Context, opts ...Option) ([]model.Usage, error) {
	return items[model.Usage](ctx, c.request("usage.list", "", opts))
}

// ListUsage returns the usage of an organization for each day, to its administrators. It returns CSV to a client that accepts text/csv.
//
//	GET /organizations/{org}/usage
//
// Options:
//   - [WithFrom]: First day in UTC, such as 2026-01-01; by default 30 days before the last.
//   - [WithTo]: Last day in UTC; by default today.
func (c *Client) ListUsage(ctx context.Context, org string, opts ...Option) ([]model.Usage, error) {
	return items[model.Usage](ctx, c.request("organizations.usage.list", "", opts, org))
}

// GetMetrics returns Prometheus metrics for the hosts, changes, rollouts and quota of an organization.
//
//	GET /organizations/{org}/metrics
func (c *Client) GetMetrics(ctx context.Context, org string, opts ...Option) ([]byte, error) {
	return result[[]byte](ctx, c.request("metrics.show", "", opts, org))
}

// GetOpenAPI returns the route table as an OpenAPI 3.1 document.
//
//	GET /openapi.json
func (c *Client) GetOpenAPI(ctx context.Context, opts ...Option) ([]byte, error) {
	return result[[]byte](ctx, c.request("openapi.show", "", opts))
}

// ListResourceTypes returns the built-in resource types.
//
//	GET /collections
func (c *Client) ListResourceTypes(ctx context.Context, opts ...Option) ([]spec.ResourceType, error) {
	return items[spec.ResourceType](ctx, c.request("collections.list", "", opts))
}

// GetResourceType returns a built-in resource type, with the schema of its attributes.
//
//	GET /collections/{name}
func (c *Client) GetResourceType(ctx context.Context, name string, opts ...Option) (spec.ResourceType, error) {
	return result[spec.ResourceType](ctx, c.request("collections.show", "", opts, name))
}

// GetClusterStatus returns the members of the cluster and their health, as this node knows them.
//
//	GET /cluster
func (c *Client) GetClusterStatus(ctx context.Context, opts ...Option) (spec.ClusterStatus, error) {
	return result[spec.ClusterStatus](ctx, c.request("cluster.show", "", opts))
}

// CreateJoinToken creates a token with which nodes join. Its secret is only returned once.
//
//	POST /cluster/tokens
func (c *Client) CreateJoinToken(ctx context.Context, body spec.JoinTokenRequest, opts ...Option) (spec.JoinToken, error) {
	return result[spec.JoinToken](ctx, c.request("cluster.token", "", opts).json(body))
}

// ListJoinTokens returns the join tokens, without their secrets.
//
//	GET /cluster/tokens
func (c *Client) ListJoinTokens(ctx context.Context, opts ...Option) ([]spec.JoinToken, error) {
	return items[spec.JoinToken](ctx, c.request("cluster.tokens.list", "", opts))
}

// DeleteJoinToken revokes a join token.
//
//	DELETE /cluster/tokens/{id}
func (c *Client) DeleteJoinToken(ctx context.Context, id string, opts ...Option) error {
	return c.request("cluster.tokens.delete", "", opts, id).run(ctx)
}

// TransferLeadership transfers leadership to another voter.
//
//	POST /cluster/leader
func (c *Client) TransferLeadership(ctx context.Context, body spec.LeaderRequest, opts ...Option) error {
	return c.request("cluster.transfer", "", opts).json(body).run(ctx)
}

// RotateClusterKey starts replacing the key that wraps the keys of organizations.
//
//	POST /cluster/key
//
// Options:
//   - [WithCa]: Also replace the certificate authorities of the nodes and of the bus, and the gossip key.
func (c *Client) RotateClusterKey(ctx context.Context, opts ...Option) error {
	return c.request("cluster.key.rotate", "", opts).run(ctx)
}

// RotateGossipKey replaces the key that encrypts gossip.
//
//	POST /cluster/gossipkey
func (c *Client) RotateGossipKey(ctx context.Context, opts ...Option) error {
	return c.request("cluster.rotate", "", opts).run(ctx)
}

// FinalizeUpgrade saves a backup on each node, and enables the features of the version that all nodes run.
//
//	POST /cluster/schema
func (c *Client) FinalizeUpgrade(ctx context.Context, opts ...Option) (spec.FinalizedUpgrade, error) {
	return result[spec.FinalizedUpgrade](ctx, c.request("cluster.finalize", "", opts))
}

// ResetClusterTime sets the cluster's time back to the clocks of the nodes, in a new epoch.
//
//	POST /cluster/time
func (c *Client) ResetClusterTime(ctx context.Context, opts ...Option) error {
	return c.request("cluster.time.reset", "", opts).run(ctx)
}

// LeaveCluster removes this node from the cluster.
//
//	POST /cluster/leave
//
// Options:
//   - [WithForce]: Leave even if this endangers the majority.
func (c *Client) LeaveCluster(ctx context.Context, opts ...Option) error {
	return c.request("cluster.leave", "", opts).run(ctx)
}

// RemoveMember removes a node from the cluster.
//
//	DELETE /cluster/members/{name}
//
// Options:
//   - [WithForce]: Remove it even if this endangers the majority.
func (c *Client) RemoveMember(ctx context.Context, name string, opts ...Option) error {
	return c.request("cluster.remove", "", opts, name).run(ctx)
}

// JoinCluster makes this empty server a member of another cluster.
//
//	POST /cluster/join
func (c *Client) JoinCluster(ctx context.Context, body spec.JoinRequest, opts ...Option) error {
	return c.request("cluster.join", "", opts).json(body).run(ctx)
}

// ListLogLevels returns the log level of each node. It works without a leader.
//
//	GET /cluster/loglevel
func (c *Client) ListLogLevels(ctx context.Context, opts ...Option) ([]spec.LogLevel, error) {
	return items[spec.LogLevel](ctx, c.request("cluster.loglevel.list", "", opts))
}

// SetLogLevel changes the log level of all nodes that respond, temporarily. It works without a leader.
//
//	PUT /cluster/loglevel
func (c *Client) SetLogLevel(ctx context.Context, body spec.LogLevelRequest, opts ...Option) ([]spec.LogLevel, error) {
	return items[spec.LogLevel](ctx, c.request("cluster.loglevel.set", "", opts).json(body))
}

// SaveDebugBundle returns a tar.gz with the status, and the settings, recent log, metrics and profiles of each node that responds. It works without a leader.
//
//	GET /cluster/bundle
//
// Options:
//   - [WithSeconds]: Duration of the CPU profiles, up to 20; default 5. Use 0 to skip them.
func (c *Client) SaveDebugBundle(ctx context.Context, w io.Writer, opts ...Option) error {
	return c.request("cluster.debug.bundle", "", opts).copyTo(ctx, w)
}

// SaveSnapshot returns a snapshot of the whole state.
//
//	GET /cluster/snapshot
func (c *Client) SaveSnapshot(ctx context.Context, w io.Writer, opts ...Option) error {
	return c.request("cluster.snapshot.save", "", opts).copyTo(ctx, w)
}

// RestoreSnapshot replaces the whole state with the snapshot in the body, and pauses the rollouts that are open in it.
//
//	PUT /cluster/snapshot
//
// Options:
//   - [WithKeys]: Size in bytes of a file of cluster keys that precedes the snapshot in the body.
//   - [WithAsCopy]: Keep this cluster's identity, and pause everything that acts outside the cluster.
func (c *Client) RestoreSnapshot(ctx context.Context, cluster string, body io.Reader, size int64, opts ...Option) (spec.Restored, error) {
	return result[spec.Restored](ctx, c.request("cluster.snapshot.restore", "", opts, cluster).stream(body, size))
}

// GetAccount returns the caller's account and permissions.
//
//	GET /account
func (c *Client) GetAccount(ctx context.Context, opts ...Option) (spec.Account, error) {
	return result[spec.Account](ctx, c.request("account.show", "", opts))
}

// GetVersion returns the version of Muster that the responding node runs.
//
//	GET /version
func (c *Client) GetVersion(ctx context.Context, opts ...Option) (spec.ServerVersion, error) {
	return result[spec.ServerVersion](ctx, c.request("version.show", "", opts))
}

// ListSessions returns the caller's sessions.
//
//	GET /account/sessions
func (c *Client) ListSessions(ctx context.Context, opts ...Option) ([]model.Session, error) {
	return items[model.Session](ctx, c.request("account.sessions.list", "", opts))
}

// CreateSession creates a session. Its token is only returned once, as a cookie for browsers.
//
//	POST /account/sessions
func (c *Client) CreateSession(ctx context.Context, body spec.SessionRequest, opts ...Option) (model.Session, error) {
	return result[model.Session](ctx, c.request("account.sessions.create", "", opts).json(body))
}

// DeleteSession ends one of the caller's sessions. Use the ID current for the session that sent the request.
//
//	DELETE /account/sessions/{id}
func (c *Client) DeleteSession(ctx context.Context, id string, opts ...Option) error {
	return c.request("account.sessions.delete", "", opts, id).run(ctx)
}

// BeginTOTP creates a secret for one-time codes. It is only returned once. A session must also send the password.
//
//	POST /account/totp
func (c *Client) BeginTOTP(ctx context.Context, opts ...Option) (spec.TOTPSecret, error) {
	return result[spec.TOTPSecret](ctx, c.request("account.totp.begin", "", opts))
}

// ConfirmTOTP enables one-time codes. The body must contain a valid code.
//
//	PUT /account/totp/_confirm
func (c *Client) ConfirmTOTP(ctx context.Context, body spec.TOTPCode, opts ...Option) error {
	return c.request("account.totp.confirm", "", opts).json(body).run(ctx)
}

// DeleteTOTP disables the caller's one-time codes. It requires a current code and the password.
//
//	DELETE /account/totp
func (c *Client) DeleteTOTP(ctx context.Context, opts ...Option) error {
	return c.request("account.totp.delete", "", opts).run(ctx)
}

// Register registers an account and sends a confirmation email.
//
//	POST /account/_register
func (c *Client) Register(ctx context.Context, body spec.UserAccount, opts ...Option) error {
	return c.request("account.register", "", opts).json(body).run(ctx)
}

// ConfirmRegistration activates an account with the token from the confirmation email.
//
//	POST /account/_confirm
func (c *Client) ConfirmRegistration(ctx context.Context, body spec.Confirmation, opts ...Option) (model.User, error) {
	return result[model.User](ctx, c.request("account.confirm", "", opts).json(body))
}

// RequestPasswordReset emails a link that resets a password. The response is the same if no account matches.
//
//	POST /account/password/_forgot
func (c *Client) RequestPasswordReset(ctx context.Context, body spec.ForgottenPassword, opts ...Option) error {
	return c.request("account.password.forgot", "", opts).json(body).run(ctx)
}

// ResetPassword sets a new password with the token from that link, and ends the account's sessions.
//
//	POST /account/password/_reset
func (c *Client) ResetPassword(ctx context.Context, body spec.PasswordReset, opts ...Option) (model.User, error) {
	return result[model.User](ctx, c.request("account.password.reset", "", opts).json(body))
}

// ListIdentities returns the caller's logins at the OpenID provider.
//
//	GET /account/identities
func (c *Client) ListIdentities(ctx context.Context, opts ...Option) ([]model.Identity, error) {
	return items[model.Identity](ctx, c.request("account.identities.list", "", opts))
}

// DeleteIdentity unlinks a login at the OpenID provider from the caller's account.
//
//	DELETE /account/identities/{id}
func (c *Client) DeleteIdentity(ctx context.Context, id string, opts ...Option) error {
	return c.request("account.identities.delete", "", opts, id).run(ctx)
}

// CreateSignInCode creates a code that signs a browser in. The code is only returned once.
//
//	POST /account/_signin_code
func (c *Client) CreateSignInCode(ctx context.Context, opts ...Option) (spec.SignInCode, error) {
	return result[spec.SignInCode](ctx, c.request("account.signin_code", "", opts))
}

// GetLoginMethods returns the login methods that the server offers besides passwords.
//
//	GET /login
func (c *Client) GetLoginMethods(ctx context.Context, opts ...Option) (spec.LoginMethods, error) {
	return result[spec.LoginMethods](ctx, c.request("login.show", "", opts))
}

// ListUserIdentities returns a user's logins at the OpenID provider.
//
//	GET /users/{name}/identities
func (c *Client) ListUserIdentities(ctx context.Context, name string, opts ...Option) ([]model.Identity, error) {
	return items[model.Identity](ctx, c.request("users.identities.list", "", opts, name))
}

// CreateUserIdentity links a login at the OpenID provider to a user.
//
//	POST /users/{name}/identities
func (c *Client) CreateUserIdentity(ctx context.Context, name string, body model.Identity, opts ...Option) (model.Identity, error) {
	return result[model.Identity](ctx, c.request("users.identities.create", "", opts, name).json(body))
}

// DeleteUserIdentity unlinks a login at the OpenID provider from a user.
//
//	DELETE /users/{name}/identities/{id}
func (c *Client) DeleteUserIdentity(ctx context.Context, name string, id string, opts ...Option) error {
	return c.request("users.identities.delete", "", opts, name, id).run(ctx)
}

// RotateLoginKeys replaces the keys that sign sessions, which ends all sessions.
//
//	POST /loginkeys
func (c *Client) RotateLoginKeys(ctx context.Context, opts ...Option) error {
	return c.request("loginkeys.rotate", "", opts).run(ctx)
}

// GetLoginPolicy returns how the members of an organization must log in.
//
//	GET /organizations/{org}/login-policy
func (c *Client) GetLoginPolicy(ctx context.Context, org string, opts ...Option) (model.LoginPolicy, error) {
	return result[model.LoginPolicy](ctx, c.request("loginpolicy.show", "", opts, org))
}

// SetLoginPolicy replaces the login policy of an organization. The caller's own login must satisfy it.
//
//	PUT /organizations/{org}/login-policy
func (c *Client) SetLoginPolicy(ctx context.Context, org string, body model.LoginPolicy, opts ...Option) (model.LoginPolicy, error) {
	return result[model.LoginPolicy](ctx, c.request("loginpolicy.set", "", opts, org).json(body))
}

// GetClusterLoginPolicy returns how cluster administrators must log in.
//
//	GET /login-policy
func (c *Client) GetClusterLoginPolicy(ctx context.Context, opts ...Option) (model.LoginPolicy, error) {
	return result[model.LoginPolicy](ctx, c.request("cluster.loginpolicy.show", "", opts))
}

// SetClusterLoginPolicy replaces the login policy for cluster administrators. The caller's own login must satisfy it.
//
//	PUT /login-policy
func (c *Client) SetClusterLoginPolicy(ctx context.Context, body model.LoginPolicy, opts ...Option) (model.LoginPolicy, error) {
	return result[model.LoginPolicy](ctx, c.request("cluster.loginpolicy.set", "", opts).json(body))
}

// CreateEnrollmentLink creates a token with which a user can set up one-time codes. It is only returned once.
//
//	POST /users/{name}/totp/_link
func (c *Client) CreateEnrollmentLink(ctx context.Context, name string, opts ...Option) (spec.EnrollmentLink, error) {
	return result[spec.EnrollmentLink](ctx, c.request("users.totp.link", "", opts, name))
}

// EnrollTOTP exchanges an administrator's token for a secret for one-time codes. The same session must confirm it.
//
//	POST /account/totp/_enroll
func (c *Client) EnrollTOTP(ctx context.Context, body spec.EnrollmentLink, opts ...Option) (spec.TOTPSecret, error) {
	return result[spec.TOTPSecret](ctx, c.request("account.totp.enroll", "", opts).json(body))
}

// VerifyTOTP reauthenticates the caller's session with a one-time code.
//
//	POST /account/totp/_verify
func (c *Client) VerifyTOTP(ctx context.Context, body spec.TOTPCode, opts ...Option) error {
	return c.request("account.totp.verify", "", opts).json(body).run(ctx)
}

// CreateCLICode creates a code that logs the command line in. The caller's session must have logged in recently.
//
//	POST /account/_cli_code
func (c *Client) CreateCLICode(ctx context.Context, body spec.CLILogin, opts ...Option) (spec.SignInCode, error) {
	return result[spec.SignInCode](ctx, c.request("account.cli_code", "", opts).json(body))
}

// RedeemCLICode exchanges a code from the browser and its PKCE verifier for a session.
//
//	POST /login/token
func (c *Client) RedeemCLICode(ctx context.Context, body spec.TokenRequest, opts ...Option) (model.Session, error) {
	return result[model.Session](ctx, c.request("login.token", "", opts).json(body))
}

// OffboardMember removes a person from an organization, and revokes or transfers everything that acts in their name.
//
//	PUT /organizations/{org}/members/{member}/_offboard
//
// Options:
//   - [WithTransferTo]: Member who takes over the person's API keys, schedules, webhooks, notification channels and discovery rules.
func (c *Client) OffboardMember(ctx context.Context, org string, member string, opts ...Option) (model.Offboarding, error) {
	return result[model.Offboarding](ctx, c.request("members.offboard", "", opts, org, member))
}

// ListInvitations returns the open invitations to the groups of an organization.
//
//	GET /organizations/{org}/invitations
func (c *Client) ListInvitations(ctx context.Context, org string, opts ...Option) ([]model.Invitation, error) {
	return items[model.Invitation](ctx, c.request("invitations.list", "", opts, org))
}

// ConfirmInvitation adds a user who has accepted an invitation to the group. The username can replace the ID.
//
//	PUT /organizations/{org}/invitations/{id}/_confirm
func (c *Client) ConfirmInvitation(ctx context.Context, org string, id string, opts ...Option) (model.Group, error) {
	return result[model.Group](ctx, c.request("invitations.confirm", "", opts, org, id))
}

// DeleteInvitation withdraws an invitation, or all invitations for a username.
//
//	DELETE /organizations/{org}/invitations/{id}
func (c *Client) DeleteInvitation(ctx context.Context, org string, id string, opts ...Option) error {
	return c.request("invitations.delete", "", opts, org, id).run(ctx)
}

// ListOwnInvitations returns the invitations that the caller has received.
//
//	GET /account/invitations
func (c *Client) ListOwnInvitations(ctx context.Context, opts ...Option) ([]model.Invitation, error) {
	return items[model.Invitation](ctx, c.request("account.invitations.list", "", opts))
}

// AcceptInvitations accepts the invitations of an organization. It returns those that wait for an administrator of the organization.
//
//	PUT /account/invitations/{organization}/_accept
func (c *Client) AcceptInvitations(ctx context.Context, organization string, opts ...Option) ([]model.Invitation, error) {
	return items[model.Invitation](ctx, c.request("account.invitations.accept", "", opts, organization))
}

// DeclineInvitations declines the invitations of an organization.
//
//	DELETE /account/invitations/{organization}
func (c *Client) DeclineInvitations(ctx context.Context, organization string, opts ...Option) error {
	return c.request("account.invitations.decline", "", opts, organization).run(ctx)
}

// ListShares returns the secrets that are shared beyond the level at which they are set, without their values.
//
//	GET /organizations/{org}/shares
func (c *Client) ListShares(ctx context.Context, org string, opts ...Option) ([]model.Share, error) {
	return items[model.Share](ctx, c.request("shares.list", "", opts, org))
}

// ShareSecret lets a secret reach another environment or host. It requires the secrets permission where the secret is set.
//
//	POST /organizations/{org}/_share
func (c *Client) ShareSecret(ctx context.Context, org string, body model.Share, opts ...Option) error {
	return c.request("shares.add", "", opts, org).json(body).run(ctx)
}

// UnshareSecret stops sharing a secret. Machines keep the files that they already have.
//
//	POST /organizations/{org}/_unshare
func (c *Client) UnshareSecret(ctx context.Context, org string, body model.Share, opts ...Option) error {
	return c.request("shares.remove", "", opts, org).json(body).run(ctx)
}

// IsolateEnvironment isolates an environment, so that it receives only the organization's secrets that are shared with it. The secrets that its machines already have become shared.
//
//	PUT /organizations/{org}/environments/{env}/_isolate
func (c *Client) IsolateEnvironment(ctx context.Context, org string, env string, opts ...Option) error {
	return c.request("environments.isolate", "", opts, org, env).run(ctx)
}

// UnisolateEnvironment ends the isolation of an environment. Only administrators of the organization may do that.
//
//	PUT /organizations/{org}/environments/{env}/_unisolate
func (c *Client) UnisolateEnvironment(ctx context.Context, org string, env string, opts ...Option) error {
	return c.request("environments.unisolate", "", opts, org, env).run(ctx)
}

// WithAction sets the query parameter action.
func WithAction(value string) Option { return withQuery("action", value) }

// WithActor sets the query parameter actor.
func WithActor(value string) Option { return withQuery("actor", value) }

// WithAfter sets the query parameter after.
func WithAfter[T int | string](value T) Option { return withQuery("after", value) }

// WithAgents sets the query parameter agents.
func WithAgents(value bool) Option { return withQuery("agents", value) }

// WithAll sets the query parameter all.
func WithAll(value bool) Option { return withQuery("all", value) }

// WithAsCopy sets the query parameter as_copy.
func WithAsCopy(value bool) Option { return withQuery("as_copy", value) }

// WithAt sets the query parameter at.
func WithAt(value string) Option { return withQuery("at", value) }

// WithBatch sets the query parameter batch.
func WithBatch(value string) Option { return withQuery("batch", value) }

// WithCa sets the query parameter ca.
func WithCa(value bool) Option { return withQuery("ca", value) }

// WithCanary sets the query parameter canary.
func WithCanary(value string) Option { return withQuery("canary", value) }

// WithCheck sets the query parameter check.
func WithCheck(value string) Option { return withQuery("check", value) }

// WithCheckUse sets the query parameter check_use.
func WithCheckUse(value bool) Option { return withQuery("check_use", value) }

// WithCommand sets the query parameter command.
func WithCommand(value string) Option { return withQuery("command", value) }

// WithConsistency sets the query parameter consistency.
func WithConsistency(value string) Option { return withQuery("consistency", value) }

// WithContents sets the query parameter contents.
func WithContents(value bool) Option { return withQuery("contents", value) }

// WithCursor sets the query parameter cursor.
func WithCursor(value string) Option { return withQuery("cursor", value) }

// WithDefault sets the query parameter default.
func WithDefault(value bool) Option { return withQuery("default", value) }

// WithDescending sets the query parameter descending.
func WithDescending(value bool) Option { return withQuery("descending", value) }

// WithDiff sets the query parameter diff.
func WithDiff(value bool) Option { return withQuery("diff", value) }

// WithDriftBefore sets the query parameter drift_before.
func WithDriftBefore(value string) Option { return withQuery("drift_before", value) }

// WithEffects sets the query parameter effects.
func WithEffects(value bool) Option { return withQuery("effects", value) }

// WithEmergency sets the query parameter emergency.
func WithEmergency(value string) Option { return withQuery("emergency", value) }

// WithEndkey sets the query parameter endkey.
func WithEndkey(value string) Option { return withQuery("endkey", value) }

// WithEnvironment sets the query parameter environment.
func WithEnvironment(value string) Option { return withQuery("environment", value) }

// WithExpires sets the query parameter expires.
func WithExpires(value string) Option { return withQuery("expires", value) }

// WithFilter sets the query parameter filter.
func WithFilter(value string) Option { return withQuery("filter", value) }

// WithFlavor sets the query parameter flavor.
func WithFlavor(value string) Option { return withQuery("flavor", value) }

// WithForce sets the query parameter force.
func WithForce(value bool) Option { return withQuery("force", value) }

// WithFrom sets the query parameter from.
func WithFrom[T int | string](value T) Option { return withQuery("from", value) }

// WithFull sets the query parameter full.
func WithFull(value string) Option { return withQuery("full", value) }

// WithGroup sets the query parameter group.
func WithGroup[T bool | string](value T) Option { return withQuery("group", value) }

// WithGroupLevel sets the query parameter group_level.
func WithGroupLevel(value int) Option { return withQuery("group_level", value) }

// WithHost sets the query parameter host.
func WithHost(value string) Option { return withQuery("host", value) }

// WithHostId sets the query parameter host_id.
func WithHostId(value string) Option { return withQuery("host_id", value) }

// WithIndex sets the query parameter index.
func WithIndex(value string) Option { return withQuery("index", value) }

// WithKeepMachines sets the query parameter keep_machines.
func WithKeepMachines(value bool) Option { return withQuery("keep_machines", value) }

// WithKey sets the query parameter key.
func WithKey(value string) Option { return withQuery("key", value) }

// WithKeys sets the query parameter keys.
func WithKeys(value int) Option { return withQuery("keys", value) }

// WithKill sets the query parameter kill.
func WithKill(value bool) Option { return withQuery("kill", value) }

// WithKind sets the query parameter kind.
func WithKind(value string) Option { return withQuery("kind", value) }

// WithLast sets the query parameter last.
func WithLast(value int) Option { return withQuery("last", value) }

// WithLibrary sets the query parameter library.
func WithLibrary(value bool) Option { return withQuery("library", value) }

// WithLimit sets the query parameter limit.
func WithLimit(value int) Option { return withQuery("limit", value) }

// WithMachine sets the query parameter machine.
func WithMachine(value string) Option { return withQuery("machine", value) }

// WithMaxFailures sets the query parameter max_failures.
func WithMaxFailures(value int) Option { return withQuery("max_failures", value) }

// WithName sets the query parameter name.
func WithName(value string) Option { return withQuery("name", value) }

// WithNoDelete sets the query parameter no_delete.
func WithNoDelete(value bool) Option { return withQuery("no_delete", value) }

// WithNoHostFiles sets the query parameter no_host_files.
func WithNoHostFiles(value bool) Option { return withQuery("no_host_files", value) }

// WithNoRepair sets the query parameter no_repair.
func WithNoRepair(value bool) Option { return withQuery("no_repair", value) }

// WithNoSecret sets the query parameter no_secret.
func WithNoSecret(value bool) Option { return withQuery("no_secret", value) }

// WithObfuscate sets the query parameter obfuscate.
func WithObfuscate(value bool) Option { return withQuery("obfuscate", value) }

// WithObject sets the query parameter object.
func WithObject(value string) Option { return withQuery("object", value) }

// WithOf sets the query parameter of.
func WithOf(value string) Option { return withQuery("of", value) }

// WithOffset sets the query parameter offset.
func WithOffset(value int) Option { return withQuery("offset", value) }

// WithOlderThan sets the query parameter older_than.
func WithOlderThan(value string) Option { return withQuery("older_than", value) }

// WithOnly sets the query parameter only.
func WithOnly(value string) Option { return withQuery("only", value) }

// WithOpen sets the query parameter open.
func WithOpen(value bool) Option { return withQuery("open", value) }

// WithOrEmpty sets the query parameter or_empty.
func WithOrEmpty(value bool) Option { return withQuery("or_empty", value) }

// WithOrder sets the query parameter order.
func WithOrder(value string) Option { return withQuery("order", value) }

// WithOrganization sets the query parameter organization.
func WithOrganization(value string) Option { return withQuery("organization", value) }

// WithOther sets the query parameter other.
func WithOther(value string) Option { return withQuery("other", value) }

// WithOverride sets the query parameter override.
func WithOverride(value string) Option { return withQuery("override", value) }

// WithPackage sets the query parameter package.
func WithPackage(value string) Option { return withQuery("package", value) }

// WithParts sets the query parameter parts.
func WithParts(value bool) Option { return withQuery("parts", value) }

// WithPath sets the query parameter path.
func WithPath(value string) Option { return withQuery("path", value) }

// WithPlan sets the query parameter plan.
func WithPlan(value string) Option { return withQuery("plan", value) }

// WithPopulate sets the query parameter populate.
func WithPopulate(value bool) Option { return withQuery("populate", value) }

// WithPort sets the query parameter port.
func WithPort(value int) Option { return withQuery("port", value) }

// WithProcessedOnly sets the query parameter processed_only.
func WithProcessedOnly(value bool) Option { return withQuery("processed_only", value) }

// WithPurge sets the query parameter purge.
func WithPurge(value bool) Option { return withQuery("purge", value) }

// WithQ sets the query parameter q.
func WithQ(value string) Option { return withQuery("q", value) }

// WithRead sets the query parameter read.
func WithRead(value bool) Option { return withQuery("read", value) }

// WithReason sets the query parameter reason.
func WithReason(value string) Option { return withQuery("reason", value) }

// WithReduce sets the query parameter reduce.
func WithReduce(value bool) Option { return withQuery("reduce", value) }

// WithRefused sets the query parameter refused.
func WithRefused(value bool) Option { return withQuery("refused", value) }

// WithRelease sets the query parameter release.
func WithRelease(value string) Option { return withQuery("release", value) }

// WithResource sets the query parameter resource.
func WithResource(value string) Option { return withQuery("resource", value) }

// WithResources sets the query parameter resources.
func WithResources(value bool) Option { return withQuery("resources", value) }

// WithReveal sets the query parameter reveal.
func WithReveal(value bool) Option { return withQuery("reveal", value) }

// WithRollout sets the query parameter rollout.
func WithRollout(value string) Option { return withQuery("rollout", value) }

// WithSchedule sets the query parameter schedule.
func WithSchedule(value string) Option { return withQuery("schedule", value) }

// WithScheduled sets the query parameter scheduled.
func WithScheduled(value bool) Option { return withQuery("scheduled", value) }

// WithSeconds sets the query parameter seconds.
func WithSeconds(value int) Option { return withQuery("seconds", value) }

// WithSecretOnly sets the query parameter secret_only.
func WithSecretOnly(value bool) Option { return withQuery("secret_only", value) }

// WithSecurity sets the query parameter security.
func WithSecurity(value bool) Option { return withQuery("security", value) }

// WithSetting sets the query parameter setting.
func WithSetting(value string) Option { return withQuery("setting", value) }

// WithShort sets the query parameter short.
func WithShort(value bool) Option { return withQuery("short", value) }

// WithShowProcessed sets the query parameter show_processed.
func WithShowProcessed(value bool) Option { return withQuery("show_processed", value) }

// WithSince sets the query parameter since.
func WithSince(value string) Option { return withQuery("since", value) }

// WithSite sets the query parameter site.
func WithSite(value string) Option { return withQuery("site", value) }

// WithSkip sets the query parameter skip.
func WithSkip(value bool) Option { return withQuery("skip", value) }

// WithSkipInterrupted sets the query parameter skip_interrupted.
func WithSkipInterrupted(value bool) Option { return withQuery("skip_interrupted", value) }

// WithSoak sets the query parameter soak.
func WithSoak(value string) Option { return withQuery("soak", value) }

// WithSort sets the query parameter sort.
func WithSort(value string) Option { return withQuery("sort", value) }

// WithStartkey sets the query parameter startkey.
func WithStartkey(value string) Option { return withQuery("startkey", value) }

// WithState sets the query parameter state.
func WithState(value string) Option { return withQuery("state", value) }

// WithTest sets the query parameter test.
func WithTest(value bool) Option { return withQuery("test", value) }

// WithText sets the query parameter text.
func WithText(value string) Option { return withQuery("text", value) }

// WithTo sets the query parameter to.
func WithTo[T int | string](value T) Option { return withQuery("to", value) }

// WithTransferTo sets the query parameter transfer_to.
func WithTransferTo(value string) Option { return withQuery("transfer_to", value) }

// WithTrial sets the query parameter trial.
func WithTrial(value time.Duration) Option { return withQuery("trial", value) }

// WithTriggerApplicationHandler sets the query parameter trigger_application_handler.
func WithTriggerApplicationHandler(value bool) Option {
	return withQuery("trigger_application_handler", value)
}

// WithTriggerOrchestrationHandler sets the query parameter trigger_orchestration_handler.
func WithTriggerOrchestrationHandler(value bool) Option {
	return withQuery("trigger_orchestration_handler", value)
}

// WithUnmasked sets the query parameter unmasked.
func WithUnmasked(value bool) Option { return withQuery("unmasked", value) }

// WithUntil sets the query parameter until.
func WithUntil(value string) Option { return withQuery("until", value) }

// WithUpdates sets the query parameter updates.
func WithUpdates(value bool) Option { return withQuery("updates", value) }

// WithValues sets the query parameter values.
func WithValues(value bool) Option { return withQuery("values", value) }

// WithVersion sets the query parameter version.
func WithVersion(value int) Option { return withQuery("version", value) }

// WithWait sets the query parameter wait.
func WithWait[T bool | time.Duration](value T) Option { return withQuery("wait", value) }
