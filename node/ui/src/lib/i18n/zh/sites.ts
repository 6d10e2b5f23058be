import type en from '../en/sites';

const texts: typeof en = {
  title: '站点',
  lead: '桥接到本集群的站点。站点侧的数据来自其最近一次报告。',
  none: '暂无站点',
  noneHelp: '在站点上执行 `rookery bridge add` 即可接入。站点自身的桥接见“数据流”。',
  truncated: '`bridges/` 下的保留消息过多，列表可能不完整。',
  site: '站点',
  user: '用户',
  status: '状态',
  link: '站点链路',
  plain: '普通 MQTT',
  connected: '已连接',
  offline: '离线',
  offlineFor: (duration) => `已离线 ${duration}`,
  heard: (duration) => `上次心跳：${duration}前`,
  silent: '失联',
  conflict: '名称冲突',
  paused: '已暂停',
  backlog: '站点积压',
  lag: '延迟',
  dropped: '站点丢弃',
  deadLetters: '死信',
  queued: '中心排队',
  droppedHere: '中心丢弃',
};

export default texts;
