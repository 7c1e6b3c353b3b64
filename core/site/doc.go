// Package site reads and writes sites, compares them with an organization, and applies the differences. A site is a
// directory of YAML files, with muster.yaml at the top, that describes an organization.
//
// Fields that only the server sets, such as uuid, version and state, are never compared.
//
// A directory may come from an untrusted source. Symbolic links are not followed, files must be regular and limited in
// size, and all documents are checked before anything is sent.
package site
