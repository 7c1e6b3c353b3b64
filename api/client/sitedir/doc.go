// Package sitedir compares a directory that describes an organization with a server, and applies the differences.
//
// The directory is either a site (muster.yaml and related YAML files) or an export in the JSON layout of ComodIT's
// client (docs/reference/api-contract.md, section 4.5). The package reads and writes both formats.
//
// A field or collection that an export omits is left unchanged on the server. Fields that only the server sets, such as
// uuid, version and state, are never compared.
//
// A directory may come from an untrusted source. Symbolic links are not followed, files must be regular and limited in
// size, and all documents are checked before anything is sent.
package sitedir
