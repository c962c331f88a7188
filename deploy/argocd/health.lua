-- Health of an Application of hanse (core.oam.dev/Application) for Argo CD. See docs/operations/gitops.md.
-- Argo CD provides the object as `obj`. The script needs no library of Lua.
local status = obj.status or {}
local conditions = {}
for _, condition in ipairs(status.conditions or {}) do
  conditions[condition.type] = condition
end
local ready, stalled = conditions.Ready, conditions.Stalled

if ready == nil or status.observedGeneration ~= obj.metadata.generation then
  return { status = "Progressing", message = "waiting for the hub to read the spec" }
end
if stalled ~= nil and stalled.status == "True" then
  return { status = "Degraded", message = stalled.message }
end
-- These conditions exist only under the pause label, and while an edit waits for a new publishVersion.
local held = conditions.Paused or conditions.Published
if held ~= nil and ready.reason ~= "Unhealthy" then
  return { status = "Suspended", message = held.message }
end
if ready.status == "True" then
  return { status = "Healthy", message = ready.message }
end

local by_reason = {
  AwaitingApproval = "Suspended",
  RolloutPaused = "Suspended",
  Unhealthy = "Degraded",
}
return { status = by_reason[ready.reason] or "Progressing", message = ready.message }
