// Package sitedir stores an organization as a folder of files, in the layout of the published client
// (docs/reference/api-contract.md, section 4.5). It reads and writes the folder, reads the same from a server, compares
// both, and applies the folder to the server.
//
// Fields that a document does not have are not changed on the server, and neither are
// collections without a folder. Fields that only the server sets (uuid, version, state, ...) are not compared.
//
// A folder may come from an untrusted source. Links in it are not followed, its files must be regular and not too
// large, and its documents are checked before anything is sent.
package sitedir
