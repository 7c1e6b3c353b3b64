// Package site compares a site with an organization, applies the differences, and exports organizations. A site is a
// directory of YAML files that describes an organization. This package knows it only as a Tree of objects, which
// package sitedir reads and writes on the user's machine.
//
// Fields that only the server sets, such as uuid, version and state, are never compared.
package site
