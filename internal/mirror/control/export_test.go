package control

// Cutover is the part of a request for a cut-over that follows its first look at the mirror.
var Cutover = (*Service).cutover
