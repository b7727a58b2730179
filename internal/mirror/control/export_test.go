package control

// Cutover is the part of a cutover request that runs after the mirror has first been read from the
// metadata.
var Cutover = (*Service).cutover
