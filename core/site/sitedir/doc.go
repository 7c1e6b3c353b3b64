// Package sitedir reads and writes the directory of a site, which has muster.yaml at the top. It runs Git, SOPS and
// Ansible Vault on the user's machine, so the server's API must not import it.
//
// A directory may come from an untrusted source. Symbolic links are not followed, files must be regular and limited in
// size, and all documents are checked before anything is sent.
package sitedir
