# Helpers for scripts about enrolment.

# enrolment_token CORE EDGE [OPTION…]: prints a token for an edge that may write the collection `items`.
enrolment_token() { at "$1" token create --enrol "$2" --may write:items "${@:3}" 2>> tokens.log; }

# enrol FOLDER CORE EDGE [OPTION…]: enrols the edge in a data folder with a new token.
enrol() { skerry-edge enrol --data "$1" "$(enrolment_token "${@:2}")"; }
