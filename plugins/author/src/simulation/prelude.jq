def sum(values): reduce values as $value (0; . + $value);
def count(values): sum(values | 1);
def equal($found; $expected):
  if $found == $expected then true else "found \($found | tojson), expected \($expected | tojson)" end;
def edits: $history.edits[];
def edits($name):
  if any($history.names[]; . == $name) then edits | select(.name == $name)
  else error("there is no edit named \($name)") end;
def questions: $history.questions[];
