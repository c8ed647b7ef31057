"""The executable form of security.md.

`interpreter` adds secured rollups to the interpreter of atomicity.md. It keeps the segments and assertions of each in a
`rollup`, and receives challenges through `uploads`. `steps` runs one step on the part of a state in a `witness`.
`validity` adds the payments and proofs of validity.md.
"""
